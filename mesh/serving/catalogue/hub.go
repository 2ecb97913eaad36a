package catalogue

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// A Hub is Hugging Face, or a mirror of it.
type Hub struct {
	URL      string
	Token    string // for gated models; may be empty
	Dir      string // takes the files
	Progress Progress
}

// silence is how long the hub may send nothing.
const silence = time.Minute

var (
	hubName   = regexp.MustCompile(`^(?:hf:|hf\.co/)(\w[\w.-]*/\w[\w.-]*)(?:[:/](.+))?$`)
	partCount = regexp.MustCompile(`(-\d{5}-of-\d{5})?\.gguf$`)
	hexDigits = regexp.MustCompile(`^[0-9a-f]{40,64}$`)
)

// OnHub reports whether text is hf:OWNER/REPOSITORY, perhaps with :QUANTISATION or /FILE.
func OnHub(text string) bool { return hubName.MatchString(text) }

type hubFile struct {
	Name string `json:"rfilename"`
	LFS  struct {
		SHA256 string
		Size   int64
	}
}

// Fetch brings all parts of a model that is OnHub, from where an earlier Fetch broke off, and checks
// their hashes. It returns the first, and the licence that the repository names.
func (h Hub) Fetch(ctx context.Context, name string) (path, licence string, err error) {
	m := hubName.FindStringSubmatch(name)
	var repo struct {
		SHA      string
		Siblings []hubFile
		CardData struct{ License any }
	}
	short, cancel := context.WithTimeout(ctx, silence)
	defer cancel()
	r, err := h.get(short, "/api/models/"+m[1]+"?blobs=true", 0)
	if err != nil {
		return "", "", err
	}
	defer r.Body.Close()
	if err := json.NewDecoder(io.LimitReader(r.Body, 16<<20)).Decode(&repo); err != nil || !hexDigits.MatchString(repo.SHA) {
		return "", "", errors.New("the hub's answer is not a list of files")
	}
	files, err := pick(repo.Siblings, m[2])
	if err != nil {
		return "", "", err
	}
	for _, f := range slices.Backward(files) {
		if !hexDigits.MatchString(files[0].LFS.SHA256) || !filepath.IsLocal(f.Name) {
			return "", "", fmt.Errorf("the hub gives %q no hash, or no proper name", f.Name)
		}
		path = filepath.Join(h.Dir, files[0].LFS.SHA256[:16], filepath.Base(f.Name))
		from := url.URL{Path: "/" + m[1] + "/resolve/" + repo.SHA + "/" + f.Name}
		if err := h.download(ctx, from.EscapedPath(), path, f); err != nil {
			return "", "", fmt.Errorf("%s: %w", f.Name, err)
		}
	}
	licence, _ = repo.CardData.License.(string)
	return path, licence, nil
}

// pick returns the parts of the one model whose name ends as wanted.
func pick(files []hubFile, want string) ([]hubFile, error) {
	slices.SortFunc(files, func(a, b hubFile) int { return strings.Compare(a.Name, b.Name) })
	ending := regexp.MustCompile(`(?i)(^|[-./_])` + regexp.QuoteMeta(strings.ToValidUTF8(partCount.ReplaceAllString(cmp.Or(want, "Q4_K_M"), ""), "")) + `$`)
	models := map[string][]hubFile{}
	var all, fit []string
	for _, f := range files {
		stem := partCount.ReplaceAllString(f.Name, "")
		if stem == f.Name || strings.Contains(stem, "mmproj") {
			continue
		}
		if stem+".gguf" == f.Name { // some have a model in parts and then whole
			models[stem] = nil
		}
		if models[stem] = append(models[stem], f); !slices.Contains(all, stem) {
			if all = append(all, stem); ending.MatchString(stem) {
				fit = append(fit, stem)
			}
		}
	}
	if want == "" && len(all) == 1 {
		fit = all
	}
	if len(fit) != 1 {
		return nil, fmt.Errorf("%w: name one of the repository's %d GGUF models after a colon: %.1000s", ErrNotFound, len(all), strings.Join(all, ", "))
	}
	return models[fit[0]], nil
}

func (h Hub) get(ctx context.Context, path string, from int64) (*http.Response, error) {
	q, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(h.URL, "/")+path, nil)
	if err != nil {
		return nil, err
	}
	if h.Token != "" {
		q.Header.Set("Authorization", "Bearer "+h.Token) // which is not passed on to another domain
	}
	if from > 0 {
		q.Header.Set("Range", fmt.Sprintf("bytes=%d-", from))
	}
	r, err := http.DefaultClient.Do(q)
	if err != nil {
		return nil, fmt.Errorf("%s cannot be reached: %w", q.URL.Host, errors.Unwrap(err))
	}
	switch r.StatusCode {
	case http.StatusOK, http.StatusPartialContent:
		return r, nil
	case http.StatusUnauthorized, http.StatusForbidden:
		err = fmt.Errorf("%w: check the name; for a gated model accept its terms and set HF_TOKEN", fs.ErrPermission)
	case http.StatusNotFound:
		err = ErrNotFound
	default:
		err = fmt.Errorf("the hub answers %s", r.Status)
	}
	return nil, errors.Join(err, r.Body.Close())
}

func (h Hub) download(ctx context.Context, from, path string, want hubFile) error {
	if have, err := hashFile(ctx, path, h.Progress); err == nil && have.Hash == want.LFS.SHA256 {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(path+".part", os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	for before := int64(-1); ; { // for as long as each try brings something
		have, failed := f.Seek(0, io.SeekEnd)
		if failed != nil || have >= want.LFS.Size {
			err = failed
			break
		}
		if have <= before {
			err = cmp.Or(err, io.ErrUnexpectedEOF)
			break
		}
		before, err = have, h.resume(ctx, from, f, have, want.LFS.Size)
	}
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	got, err := hashFile(ctx, f.Name(), h.Progress)
	if err != nil {
		return err
	}
	if got.Hash != want.LFS.SHA256 {
		return errors.Join(errors.New("what came has another hash than the hub names, and was removed"), os.Remove(f.Name()))
	}
	return os.Rename(f.Name(), path)
}

func (h Hub) resume(ctx context.Context, from string, f *os.File, have, size int64) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silent := time.AfterFunc(silence, func() { cancel(errors.New("the hub has fallen silent")) })
	defer silent.Stop()
	r, err := h.get(ctx, from, have)
	if err != nil {
		return err
	}
	defer r.Body.Close()
	if r.StatusCode == http.StatusOK {
		have = 0
	}
	return pour(ctx, io.NewOffsetWriter(f, have), io.LimitReader(r.Body, size-have), func(done int64) {
		silent.Reset(silence)
		h.Progress("fetch", have+done, size)
	})
}
