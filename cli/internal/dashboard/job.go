package dashboard

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"

	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/serving/web"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/market/explain"
	"idlemesh/mesh/wire"
)

// These limits bound what a job's page displays.
const (
	maxTasks       = 200
	maxFiles       = 50
	maxText        = 32 << 10  // bytes shown from the end of an output stream
	maxCurvesSize  = 4 << 20   // bytes of a CSV file that is still plotted
	maxPictureSize = 128 << 20 // bytes of an image that is still displayed
)

var pictures = map[string]string{
	".svg": "image/svg+xml", ".png": "image/png", ".jpg": "image/jpeg", ".jpeg": "image/jpeg", ".gif": "image/gif",
	".webp": "image/webp",
}

func extension(name string) string { return strings.ToLower(path.Ext(name)) }

func findJob(r *http.Request, cl *client.Client) (wire.JobInfo, error) {
	prefix, err := jobspec.JobPrefix(r.PathValue("job"))
	if err != nil {
		return wire.JobInfo{}, err
	}
	return jobspec.FindJob(r.Context(), cl, prefix)
}

// ofKnownJob leaves it to the first section of a job's page to say that the job cannot be found.
func ofKnownJob(load onlineLoader) onlineLoader {
	return func(r *http.Request, cl *client.Client) (any, error) {
		if _, err := findJob(r, cl); err != nil {
			return nil, errShownElsewhere
		}
		return load(r, cl)
	}
}

type tasksView struct {
	jobView
	Tasks  []wire.TaskInfo
	Checks map[uint32]ledgerview.TaskChecks
	Names  directory
	// WhyWaiting says why a task has no provider now.
	WhyWaiting string
	Saved      *ledgerview.LastSnapshot
}

func tasks(r *http.Request, cl *client.Client) (any, error) {
	j, err := findJob(r, cl)
	if err != nil {
		return nil, err
	}
	list, err := collect(cl.Tasks(r.Context(), j.Job), maxTasks)
	if err != nil {
		return nil, err
	}
	saved, err := ledgerview.LastSnapshotOf(r.Context(), cl, j)
	if err != nil {
		return nil, err
	}
	checks, err := ledgerview.ChecksOf(r.Context(), cl, j, list)
	names := lookUp(r.Context(), cl, list, func(t wire.TaskInfo) record.NodeID { return t.Node })
	v := tasksView{JobInfo: j, Tasks: list, Checks: checks, Names: names, Saved: saved}
	if j.Waiting > 0 && j.Ended == 0 {
		v.WhyWaiting, _ = cl.WhyWaiting(r.Context(), j.Job) // The job is shown even while it moves to another gateway.
	}
	return v, err
}

type storyView struct {
	explain.Job
	Phases []phase
}

type phase struct {
	Name        string
	Took        record.Millis
	From, Width float64 // start and width as percentages of the total time
}

func timeline(r *http.Request, cl *client.Client) (any, error) {
	j, err := findJob(r, cl)
	if err != nil {
		return nil, err
	}
	var v storyView
	v.Job, err = explain.OfJob(r.Context(), cl, j.Job)
	v.Events = newest(v.Events, pageRows)
	t, from := v.Time, 0.0
	whole := t.Waiting + t.Cut + t.Staging + t.Running + t.Returning
	for _, p := range []phase{{Name: "Waiting", Took: t.Waiting}, {Name: "Lost attempts", Took: t.Cut},
		{Name: "Staging", Took: t.Staging},
		{Name: "Running", Took: t.Running}, {Name: "Returning", Took: t.Returning}} {
		if p.Took > 0 {
			p.From, p.Width = from, 100*float64(p.Took)/float64(whole)
			v.Phases, from = append(v.Phases, p), from+p.Width
		}
	}
	return v, err
}

type resultsView struct {
	wire.JobInfo
	Task    string
	Error   string
	Metrics []record.Metric
	Files   []fileView
	More    int
}

type fileView struct {
	Name, Text string
	Size       uint64
	Picture    bool
	TooLarge   bool // to be displayed
	Curves     []curve
}

// taskOutputs returns the outputs of the task selected by ?task=: its streams, then its files under out/.
func taskOutputs(r *http.Request, cl *client.Client) (v resultsView, outputs []record.Output, _ error) {
	j, err := findJob(r, cl)
	if err != nil {
		return v, nil, err
	}
	v.JobInfo, v.Task = j, cmp.Or(r.FormValue("task"), "0")
	for t, err := range cl.Tasks(r.Context(), j.Job) {
		if err != nil {
			return v, nil, err
		}
		if fmt.Sprint(t.Shard) != v.Task || t.Receipt == nil || t.Receipt.Value.Outputs == (record.Ref{}) {
			continue
		}
		m, err := cl.Manifest(r.Context(), t.Receipt.Value)
		v.Error, v.Metrics = m.Error, m.Metrics
		outputs = []record.Output{
			{Name: "stdout", Blob: m.Stdout}, {Name: "stderr", Blob: m.Stderr}, {Name: "log", Blob: m.Log},
		}
		outputs = slices.DeleteFunc(outputs, func(o record.Output) bool { return o.Blob.Size == 0 })
		for _, o := range m.Outputs {
			outputs = append(outputs, record.Output{Name: "out/" + o.Name, Blob: o.Blob})
		}
		return v, outputs, err
	}
	return v, nil, nil
}

func results(r *http.Request, cl *client.Client) (any, error) {
	v, outputs, err := taskOutputs(r, cl)
	v.More = max(len(outputs)-maxFiles, 0)
	for _, o := range outputs[:len(outputs)-v.More] {
		var content strings.Builder
		f := fileView{Name: o.Name, Size: o.Blob.Size}
		switch {
		case err != nil:
			return nil, err
		case !strings.HasPrefix(f.Name, "out/"):
			err = cl.Read(r.Context(), o.Blob, f.Size-min(f.Size, maxText), &content, nil)
			f.Text = strings.ToValidUTF8(content.String(), "\ufffd")
			if f.Size > maxText {
				f.Text = "…" + f.Text
			}
		case pictures[extension(f.Name)] != "":
			f.Picture, f.TooLarge = f.Size <= maxPictureSize, f.Size > maxPictureSize
		case extension(f.Name) == ".csv" && f.Size > maxCurvesSize:
			f.TooLarge = true
		case extension(f.Name) == ".csv":
			err = cl.Preview(r.Context(), o.Blob, 0, &content, nil)
			f.Curves = curvesOf(content.String())
		}
		v.Files = append(v.Files, f)
	}
	return v, err
}

func sendFile(w http.ResponseWriter, r *http.Request, cl *client.Client) error {
	_, outputs, err := taskOutputs(r, cl)
	name := r.FormValue("name")
	i := slices.IndexFunc(outputs, func(o record.Output) bool { return o.Name == name })
	if err != nil || i < 0 {
		return cmp.Or[error](err, wire.Refuse(wire.NotFound, fmt.Sprintf("the task has no output named %q", name)))
	}
	download(w, path.Base(name), cmp.Or(pictures[extension(name)], "application/octet-stream"))
	w.Header().Set("Content-Length", fmt.Sprint(outputs[i].Blob.Size))
	if r.Header.Get("Sec-Fetch-Dest") == "image" { // A page only shows the picture.
		return cl.Preview(r.Context(), outputs[i].Blob, 0, w, nil)
	}
	return cl.Read(r.Context(), outputs[i].Blob, 0, w, nil)
}

// followLog streams the tasks' output. It uses base64 because a chunk may end in the middle of a character.
func followLog(w http.ResponseWriter, r *http.Request, cl *client.Client) error {
	j, err := findJob(r, cl)
	if err != nil {
		return err
	}
	events := web.NewEvents(w)
	_ = events.KeepAlive() // If this write fails, so does the next.
	for e, err := range cl.Watch(r.Context(), j.Job, true) {
		if e.Stream == wire.Log && !bytes.HasSuffix(e.Data, []byte("\n")) {
			e.Data = append(e.Data, '\n')
		}
		if err != nil || e.Kind == wire.Said && events.Send("", base64.StdEncoding.EncodeToString(e.Data)) != nil {
			return nil // The browser reconnects by itself.
		}
	}
	_ = events.Send("end", "end")
	return nil
}

func cancelJob(w http.ResponseWriter, r *http.Request, cl *client.Client) error {
	j, err := findJob(r, cl)
	if err != nil {
		return err
	}
	return redirect(w, r, "/tenant/jobs/"+j.Job.String(), cl.CancelAfterStep(r.Context(), j.Job))
}
