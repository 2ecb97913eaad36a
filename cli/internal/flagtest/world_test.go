//go:build slow

package flagtest

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/proctest"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/onnxtest"
	"idlemesh/gpu/model/protocol"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
)

// These are the parties that the plan's file describes.
const (
	operator = proctest.Gateway
	nobody   = "nobody"
	single   = "single"
	provider = "provider"
	keeper   = "keeper"
)

// A world is what the modes run against: a market with two providers, a team with three keepers, files and a mock.
type world struct {
	*proctest.Mesh
	variables map[string]string // for the plan
	env       []string
	client    *client.Client // the operator's
	exclusive sync.Mutex     // held by a run that tolerates no other of its kind
}

func newWorld(t *testing.T) *world {
	w := &world{Mesh: proctest.New(t), variables: map[string]string{"SCOPE": "user"}}
	if os.Geteuid() == 0 {
		w.variables["SCOPE"] = "system"
	}
	w.Timeout = time.Minute
	w.variables["IN"] = w.Path("in")
	w.variables["ADDR"] = proctest.Addr(t)
	w.variables["NEXT_WEEK"] = time.Now().AddDate(0, 0, 7).Format(time.DateOnly)
	w.variables["NEXT_MONTH"] = time.Now().AddDate(0, 0, 25).Format(time.DateOnly)
	w.Check(errors.Join(os.Mkdir(w.Path(nobody), 0o700), os.MkdirAll(w.Path("in/ledgers"), 0o700)))
	w.startMock()
	w.writeFiles()
	w.writeModels()
	w.startMarket()
	w.startTeam()
	w.makeHistory()
	return w
}

// do runs a party's command line. If the first word is NAME=, the output becomes that variable.
func (w *world) do(party, line string) {
	w.Helper()
	args := strings.Fields(os.Expand(line, func(name string) string { return w.variables[name] }))
	if name, ok := strings.CutSuffix(args[0], "="); ok {
		w.variables[name] = w.Run(party, args[1:]...)
	} else {
		w.Run(party, args...)
	}
}

// startMock starts the server behind every URL in the plan. It echoes a request as the reply of a chat, and
// gives a link for any other.
func (w *world) startMock() {
	echo := http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		text := fmt.Sprintf("%s %q", r.URL.Path, body)
		if !strings.HasSuffix(r.URL.Path, "/chat/completions") {
			fmt.Fprintf(out, `{"url": "https://%s/"}`, r.Host)
			return
		}
		out.Header().Set("Content-Type", "text/event-stream")
		fmt.Fprintf(out, `data: {"choices": [{"delta": {"content": %q}, "finish_reason": "stop"}]}`, text)
		fmt.Fprint(out, "\n\ndata: [DONE]\n\n")
	})
	plain, secure := httptest.NewServer(echo), httptest.NewTLSServer(echo)
	w.Cleanup(plain.Close)
	w.Cleanup(secure.Close)
	w.variables["MOCK"] = plain.URL

	key, err := x509.MarshalPKCS8PrivateKey(secure.TLS.Certificates[0].PrivateKey)
	w.Check(err)
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw})
	w.WriteFile("in/cert.pem", append(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), certificate...))
	w.WriteFile("in/pod/ca.crt", certificate)
	host, port, err := net.SplitHostPort(secure.Listener.Addr().String())
	w.Check(err)
	w.env = []string{
		"KUBERNETES_SERVICE_HOST=" + host, "KUBERNETES_SERVICE_PORT=" + port,
		"STRIPE_SECRET_KEY=test", "STRIPE_WEBHOOK_SECRET=test", "HF_ENDPOINT=" + plain.URL,
	}
}

func (w *world) writeFiles() {
	const emptyModule = "\x00asm\x01\x00\x00\x00\x01\x04\x01\x60\x00\x00\x03\x02\x01\x00\x05\x03\x01\x00\x01" +
		"\x07\x13\x02\x06_start\x00\x00\x06memory\x02\x00\x0a\x04\x01\x02\x00\x0b"
	const pcmHeader = "RIFF\xa4\x0c\x00\x00WAVEfmt \x10\x00\x00\x00\x01\x00\x01\x00\x80\x3e\x00\x00\x00\x7d\x00\x00" +
		"\x02\x00\x10\x00data\x80\x0c\x00\x00"
	section := []byte{0, byte(len(protocol.Signature) + 1), byte(len(protocol.Signature))}
	for name, text := range map[string]string{
		"chat.wasm":  emptyModule + string(section) + protocol.Signature,
		"empty.wasm": emptyModule, "probe.wasm": string(proctest.Probe(w)),
		"job.yaml": "module: empty.wasm\ninput: {data: data}\nshards: 1\ntimeout: 2h\n", "more.yaml": "label: {k: v}\n",
		"data/text.txt": "caf\xe9", "dotted/.hidden": "dot", "dotted/more.txt": "", "secret": "one", "pod/token": "token",
		"linked/text.txt": "text", "policy.yaml": "floor: \"0.07\"\n",
		"items.csv": "text,other\ncaf\xe9,tea\n", "sounds/silence.wav": pcmHeader + strings.Repeat("\x00", 3200),
		"pods.csv":  "creation_time,scheduled_time,deletion_time,num_gpu\n0,0,600,1\n900,900,1500,1\n86400,86400,87000,1\n",
		"few.csv":   "creation_time,scheduled_time,deletion_time,num_gpu\n0,0,300,1\n43200,43200,43500,1\n",
		"spot.json": `{"metadata": {"gap_seconds": 3600}, "data": [1, 1, 0, 1]}`,
	} {
		w.WriteFile("in/"+name, []byte(text))
	}
	w.Check(os.Symlink(w.Path("in/secret"), w.Path("in/linked/link")))
	w.WriteFile(provider+"/alerts.yaml", []byte("command: [\"true\"]\n"))
}

func (w *world) writeModels() {
	images, _ := modeltest.ImageModel(w)
	for name, repository := range map[string]map[string][]byte{
		"llama": modeltest.Repository(w, "llama"), "adapter": modeltest.Adapter(w, "llama"), "images": images,
		"bert": modeltest.Pipeline(w, "bert"), "reranker": modeltest.Pipeline(w, "bert-reranker"),
		"whisper": modeltest.Pipeline(w, "whisper"),
	} {
		w.Check(proctest.WriteFiles(w.Path("in", name), repository))
	}
	for name, layers := range map[string]int{"small": 2, "draft": 1} {
		var file bytes.Buffer
		model := modeltest.Small("llama", gguf.F32)
		model.Layers = layers
		w.Check(model.Write(&file))
		w.WriteFile("in/"+name+".gguf", file.Bytes())
	}
	graph := onnxtest.Graph{
		Inputs:  []onnx.Info{{Name: "x", Type: onnx.Float32, Shape: []int{-1, 2}}},
		Outputs: onnxtest.Values(onnx.Float32, "y"), Code: "y = Add x x",
	}
	w.WriteFile("in/double.onnx", graph.Model())
}

func (w *world) startMarket() {
	w.StartGateway("--simulated", "--parameter=test_claims=false")
	w.Fund(operator, 1000)
	policy := func(price string) string { // Different prices give the offers an order.
		return "--policy=" + w.WriteFile(price+".yaml", fmt.Appendf(nil, "reservations: {price: %q}\n", price))
	}
	w.StartProvider(provider, "--device=sim:rtx4090", "--region=eu", "--floor=0.02", policy("0.5"))
	w.StartProvider("second", "--device=sim:t4", "--region=us", "--floor=0.02", policy("0.4"))
	w.AwaitOutput(`(?s)\n.*\n`, operator, "market", "offers", "-o", "name")
	w.variables["JOIN"] = w.Join
	w.variables["ME"] = w.Account(operator)
	w.variables["GATEWAY"] = w.NodeID(operator)
	w.variables["PROVIDER"] = w.NodeID(provider)
	w.variables["SECOND"] = w.NodeID("second")

	key, err := identity.Open(localnode.KeyFile(w.Path(operator)))
	w.Check(err)
	mesh, _, err := localnode.JoinedMesh(w.Path(operator))
	w.Check(err)
	w.client, err = client.Dial(w.Context(), key, mesh, client.Config{Dir: w.Path("client")})
	w.Check(err)
	w.Cleanup(func() { w.Check(w.client.Close()) })
}

func (w *world) startTeam() {
	for _, name := range []string{"B", "C", "NEW", "OTHER"} {
		w.variables[name] = w.NewMember(name, proctest.Addr(w))
		w.variables[name+"_KEY"], _, _ = strings.Cut(w.variables[name], "@")
		w.variables[name+"_ID"] = w.NodeID(name)
	}
	w.do(keeper, "mesh init --team --gateways=2 --keeper=$B --keeper=$C --addr="+proctest.Addr(w))
	for _, name := range []string{"B", "C"} {
		w.WriteFile(name+"/mesh.cbor", []byte(w.ReadFile(keeper+"/mesh.cbor")))
	}
	w.StartNode(keeper, "--keeper", "--gateway", "--raft-timeout=2s")
	w.StartNode("B", "--keeper", "--gateway", "--raft-timeout=2s")
	w.StartNode("C", "--keeper", "--raft-timeout=2s")
	w.variables["TEAM"] = w.Path(keeper, "mesh.cbor")
}

// makeHistory gives the commands something to show, change and delete.
func (w *world) makeHistory() {
	for line := range strings.Lines(history) {
		w.do(operator, line)
	}
	w.do(single, "account show")
	w.do(single, "ledger backup $IN/ledgers/backup")
	w.do(single, "ledger backup $IN/ledgers/unsigned")
	w.Check(os.Remove(w.Path("in/ledgers/unsigned/head")))
	w.do(single, "models add $IN/llama")
	w.do("founder", "mesh init --addr=$ADDR")
	w.Run("colleague", "mesh", "join", w.Retry(keeper, "mesh", "invite"), "--name=colleague")
}

const history = `JOB= submit $IN/probe.wasm --label=k=v --input=data=$IN/data -o name --arg=out=a=text
	SECRET_JOB= submit $IN/probe.wasm --transcript --node=$PROVIDER --secret=key=$IN/secret -o name --arg=cat=/run/secrets/key
	EMPTY_JOB= submit $IN/empty.wasm --shards=2 --transcript -o name
	VERIFIED= submit tally --service --verify -o name
	call $VERIFIED --data=a
	job cancel $VERIFIED
	SERVICE= submit $IN/probe.wasm --service -o name --arg=serve=echo-
	call $SERVICE
	DATA= data put $IN/data -o name
	PAYOUT= ledger query --job=$SECRET_JOB --type=settle -o name
	account transfer $PROVIDER 10
	account transfer $SECOND 10
	RESERVATION= market reserve --from=72h --max-total=5 -o name
	account withdraw 1
	PAID= exchange withdrawals -o name
	account confirm $PAID --external=paid
	account withdraw 2
	WITHDRAWAL= exchange withdrawals -o name
	exchange set --currency=EUR --rate=1 --url=$MOCK
	INVITE= mesh invite --uses=100
	SPARE= mesh invite
	account reward $ME 1 --external=any --approval-out=$IN/approval
	account own --consent-to=$PROVIDER --out=$IN/consent
	key api new first
	models add $IN/small.gguf --licence=mit
	models add $IN/llama
	models add $IN/bert --licence=mit
	models add $IN/reranker
	models add $IN/whisper
	models add $IN/images
	models publish small --no-benchmark
	ledger prove 1 --out=$IN/proof
	ledger mirror $IN/ledgers/mirror
	account name operator`
