package dashboard

import (
	"cmp"
	"context"
	"crypto/rand"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"

	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/modelfit"
	"idlemesh/cli/internal/term"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

// These constants limit the size of a form in bytes. Uploads larger than inMemory are buffered in temporary files.
const (
	maxUpload = 16 << 30
	inMemory  = 8 << 20
)

// The submit handler creates one job per form, even if the browser sends the form several times.
func (d *Dashboard) submit(w http.ResponseWriter, r *http.Request, cl *client.Client) error {
	r.Body = http.MaxBytesReader(w, r.Body, maxUpload)
	if err := r.ParseMultipartForm(inMemory); err != nil {
		return term.Usage("meshctl submit", "the upload failed: %v", err)
	}
	defer r.MultipartForm.RemoveAll()
	job, err := readJob(r)
	if err == nil {
		err = checkJob(r, cl, job)
	}
	if err != nil {
		return err
	}
	a, err := oncePerForm(&d.submitted, r, func(ctx context.Context) (wire.Admitted, error) {
		return localnode.Submit(ctx, cl, job.Request)
	})
	return redirect(w, r, "/tenant/jobs/"+a.Job.String(), err)
}

// oncePerForm gives every submission of one form the result of the first that has succeeded. That one goes on if its
// request is cancelled, for example by a double click, because the ledger may have its entry already.
func oncePerForm[T any](byNonce *sync.Map, r *http.Request, do func(context.Context) (T, error)) (T, error) {
	nonce := cmp.Or(r.FormValue("nonce"), rand.Text())
	first, _ := byNonce.LoadOrStore(nonce, sync.OnceValues(func() (T, error) {
		return do(context.WithoutCancel(r.Context()))
	}))
	result, err := first.(func() (T, error))()
	if err != nil {
		byNonce.Delete(nonce)
	}
	return result, err
}

// checkJob runs the checks of `meshctl submit`. A warning stops the job if the form asks for that, because the next
// page appears only once the job is paid for.
func checkJob(r *http.Request, cl *client.Client, job *jobspec.Options) error {
	err := job.FitTo(r.Context(), cl)
	if err != nil || len(job.Warnings) == 0 || r.FormValue("stop-on-warning") == "" {
		return err
	}
	return term.Usage(`correct the job, or clear "Stop on a warning" to run it as it is`,
		"nothing was submitted: %s", term.Clean(strings.Join(job.Warnings, "; ")))
}

// readJob parses form fields the way `meshctl submit` parses its flags, except that the form cannot refer to files on
// this machine.
func readJob(r *http.Request) (*jobspec.Options, error) {
	settings := []jobspec.Setting{{Option: "module", Text: term.StdinName}}
	if name := r.FormValue("bundled"); name != "" {
		if _, ok := formModules()[name]; !ok {
			return nil, term.Usage("meshctl submit --help", "the form offers no module named %q", name)
		}
		settings[0] = jobspec.BundledModule(name)
	}
	for _, option := range []string{"arg", "label", "shards", "tier", "max-total", "max-price", "min-vram"} {
		for line := range strings.Lines(r.FormValue(option)) {
			if line = strings.TrimSpace(line); line != "" {
				settings = append(settings, jobspec.Setting{Option: option, Text: line, Where: option})
			}
		}
	}
	job, err := jobspec.Read(settings)
	if err != nil {
		return nil, err
	}
	if err := loadModule(r, job); err != nil {
		return nil, err
	}
	job.Name = cmp.Or(strings.TrimSpace(r.FormValue("name")), job.Name)
	names := r.MultipartForm.Value["input-name"]
	for i, f := range r.MultipartForm.File["input"] {
		name := f.Filename
		if i < len(names) {
			name = cmp.Or(strings.TrimSpace(names[i]), name)
		}
		if !jobspec.IsFileName(name) {
			return nil, term.Usage("", "invalid input name %q: use a file name without a slash or a backslash", name)
		}
		if r.FormValue("bundled") == "search" { // It reads a directory, which a form cannot send.
			name = "corpus/" + name
		}
		if slices.ContainsFunc(job.Inputs, func(in client.Input) bool { return in.Name == name }) {
			return nil, term.Usage("", "two inputs are named %q", name)
		}
		job.Inputs = append(job.Inputs, client.Input{
			Name: name, Open: func() (io.ReadCloser, error) { return f.Open() },
		})
	}
	return job, nil
}

// loadModule loads the bundled module that the form has chosen, or else the uploaded one.
func loadModule(r *http.Request, job *jobspec.Options) error {
	if job.Source.Text != term.StdinName {
		return job.Load(r.Context(), term.Terminal{Err: io.Discard}, new(modelfit.Fitter))
	}
	module, header, err := r.FormFile("module")
	if err != nil {
		return term.Usage("meshctl new", "a module is required: choose a .wasm file or a bundled module")
	}
	defer module.Close()
	if err := job.Load(r.Context(), term.Terminal{In: module}, new(modelfit.Fitter)); err != nil {
		return term.Usage("", "%s", strings.Replace(err.Error(), "stdin", header.Filename, 1))
	}
	job.Name = header.Filename
	return nil
}

// formModules describes the bundled modules that the form can run, by name. The others are services, or need a
// directory or the quote of `meshctl submit`.
func formModules() map[string]string {
	return map[string]string{
		"arrays":   "array computations",
		"digits":   "train a classifier of digits",
		"eigen":    "an eigenvalue computation",
		"finetune": "fine-tune /in/model on /in/data",
		"generate": "generate text with /in/model",
		"hello":    "print a greeting",
		"primes":   "count primes",
		"render":   "draw a picture with a path tracer",
		"search":   "find the passages of the inputs that match the arguments",
		"sweep":    "a parameter sweep over several tasks",
		"train":    "train a small language model on /in/text",
	}
}
