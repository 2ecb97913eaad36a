package openai

import (
	"compress/gzip"
	"compress/zlib"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/serving/internal/oip"
	"idlemesh/cli/internal/serving/web"
	"idlemesh/gpu/model/pipeline"
	"idlemesh/gpu/model/protocol"
)

// mountInference registers the routes of the Open Inference Protocol.
func (a API) mountInference(s *web.Server) {
	handle := func(pattern string, access web.Access, h handler) { s.Handle(pattern, access, a.withErrors(h)) }
	handle("GET /v2/health/live", web.Public, constant(object{"live": true}))
	handle("GET /v2/health/ready", web.Public, a.serverReady)
	handle("GET /v2", web.Keyed, constant(object{
		"name": "meshctl", "version": "1", "extensions": []string{"binary_tensor_data", "model_configuration"},
	}))
	for _, model := range []string{"/v2/models/{model}", "/v2/models/{model}/versions/{version}"} {
		handle("GET "+model, web.Keyed, a.describeGraph(graphMetadata))
		handle("GET "+model+"/config", web.Keyed, a.describeGraph(graphConfig))
		// A model counts as ready without a replica, because only a request starts one.
		handle("GET "+model+"/ready", web.Keyed, a.describeGraph(func(e *catalogue.Entry) object {
			return object{"name": e.Name, "ready": true}
		}))
		handle("POST "+model+"/infer", web.Keyed, a.infer)
	}
	handle("/v2/", web.Public, func(_ http.ResponseWriter, r *http.Request) error {
		return &web.Error{Status: 404, Message: fmt.Sprintf("no route for %.10s %.80s", r.Method, r.URL.Path)}
	})
}

func constant(body object) handler {
	return func(w http.ResponseWriter, _ *http.Request) error {
		web.JSON(w, 200, body)
		return nil
	}
}

func (a API) serverReady(w http.ResponseWriter, r *http.Request) error {
	if !a.Pool.Ready() { // The protocol signals false with a status of 4xx.
		return &web.Error{Status: 400, Message: "a model has no replica"}
	}
	return constant(object{"ready": true})(w, r)
}

// graph returns the model that the request's path names.
func (a API) graph(r *http.Request) (*catalogue.Entry, error) {
	e, err := a.modelFor(r, r.PathValue("model"), pipeline.Tensors, pipeline.Embedding, pipeline.Rerank)
	if version := r.PathValue("version"); err == nil && version != "" && version != oip.Version {
		return nil, &web.Error{Status: 404, Message: "no such version; every model has only version " + oip.Version}
	}
	return e, err
}

func (a API) describeGraph(describe func(*catalogue.Entry) object) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		e, err := a.graph(r)
		if err == nil {
			web.JSON(w, 200, describe(e))
		}
		return err
	}
}

func describeTensors(tensors []pipeline.TensorInfo, describe func(name, datatype string, shape []int) object) []object {
	list := []object{}
	for _, t := range tensors {
		if t.Shape == nil { // The protocol cannot express an unknown rank.
			t.Shape = []int{-1}
		}
		list = append(list, describe(t.Name, oip.Datatype(t.Type), t.Shape))
	}
	return list
}

func graphMetadata(e *catalogue.Entry) object {
	tensor := func(name, datatype string, shape []int) object {
		return object{"name": name, "datatype": datatype, "shape": shape}
	}
	return object{
		"name": e.Name, "versions": []string{oip.Version}, "platform": "onnx_onnxv1",
		"inputs": describeTensors(e.Pipeline.Inputs, tensor), "outputs": describeTensors(e.Pipeline.Outputs, tensor),
	}
}

// graphConfig answers Triton's model configuration extension. A max_batch_size of zero means that shapes include the
// batch dimension.
func graphConfig(e *catalogue.Entry) object {
	tensor := func(name, datatype string, shape []int) object {
		return object{"name": name, "data_type": "TYPE_" + datatype, "dims": shape}
	}
	return object{
		"name": e.Name, "platform": "onnx_onnxv1", "max_batch_size": 0,
		"input": describeTensors(e.Pipeline.Inputs, tensor), "output": describeTensors(e.Pipeline.Outputs, tensor),
	}
}

func (a API) infer(w http.ResponseWriter, r *http.Request) error {
	// The body is read before any refusal, because tritonclient reads no response until it has sent everything.
	large := newLargeBody(w, r, oip.MaxBody)
	body, err := decompress(w, large, r.Header.Get("Content-Encoding"))
	if err := large.finish(err); err != nil {
		return err
	}
	e, err := a.graph(r)
	if err != nil {
		return err
	}
	q, err := oip.ParseRequest(body, r.Header.Get(oip.LengthHeader), e.Pipeline.Spec)
	if err != nil {
		return invalid("", "%v", err)
	}
	if err := a.refuseUnused(q.Ignored); err != nil {
		return err
	}
	var used taskUsage
	results, err := a.run(r, e.Name, &used, protocol.Task{Tensors: &q.Tensors})
	if err != nil {
		return err
	}
	header, binary, err := q.Respond(e.Name, results[0].Outputs, used.cost.Credits())
	if errors.Is(err, oip.ErrInvalidOutputs) {
		return err
	} else if err != nil {
		return invalid("", "%v", err)
	}
	writeInference(w, header, binary)
	return nil
}

func decompress(w http.ResponseWriter, body io.ReadCloser, encoding string) (_ []byte, err error) {
	switch strings.ToLower(encoding) {
	case "", "identity":
	case "gzip":
		body, err = gzip.NewReader(body)
	case "deflate":
		body, err = zlib.NewReader(body)
	default:
		err = errors.New("its Content-Encoding must be gzip or deflate")
	}
	if err != nil {
		return nil, err
	}
	return io.ReadAll(http.MaxBytesReader(w, body, oip.MaxBody))
}

func writeInference(w http.ResponseWriter, header []byte, binary [][]byte) {
	size := len(header)
	for _, b := range binary {
		size += len(b)
	}
	w.Header().Set("Content-Length", strconv.Itoa(size))
	w.Header().Set("Content-Type", "application/json")
	if len(binary) > 0 {
		w.Header().Set("Content-Type", "application/octet-stream")
		w.Header().Set(oip.LengthHeader, strconv.Itoa(len(header)))
	}
	for _, b := range append([][]byte{header}, binary...) {
		w.Write(b) // A write fails only if the client has disconnected.
	}
}
