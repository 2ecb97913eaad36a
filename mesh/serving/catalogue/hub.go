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

// A Hub downloads models from Hugging Face or a mirror.
type Hub struct {
	URL      string
	Token    string // access token for gated models; may be empty
	Dir      string // download directory
	Progress Progress
}

// stallTimeout is how long a download may receive nothing.
const stallTimeout = time.Minute

var (
	hubName   = regexp.MustCompile(`^(?:hf:|hf\.co/)(\w[\w.-]*/\w[\w.-]*)(?:[:/](.+))?$`)
	partCount = regexp.MustCompile(`(-\d{5}-of-\d{5})?\.gguf$`)
	hexDigits = regexp.MustCompile(`^[0-9a-f]{40,64}$`)
)

// OnHub reports whether text has the form hf:OWNER/REPOSITORY, optionally followed by :QUANTISATION or /FILE.
func OnHub(text string) bool { return hubName.MatchString(text) }

type hubFile struct {
	Name string `json:"rfilename"`
	LFS  struct {
		SHA256 string
		Size   int64
	}
}

// Fetch downloads all parts of a model whose name satisfies OnHub, resuming an earlier download, and verifies their
// hashes. It returns the path of the first part and the repository's licence.
func (h Hub) Fetch(ctx context.Context, name string) (path, licence string, err error) {
	m := hubName.FindStringSubmatch(name)
	var repo struct {
		SHA      string
		Siblings []hubFile
		CardData struct{ License any }
	}
	short, cancel := context.WithTimeout(ctx, stallTimeout)
	defer cancel()
	r, err := h.get(short, "/api/models/"+m[1]+"?blobs=true", 0)
	if err != nil {
		return "", "", err
	}
	defer r.Body.Close()
	if err := json.NewDecoder(io.LimitReader(r.Body, 16<<20)).Decode(&repo); err != nil ||
		!hexDigits.MatchString(repo.SHA) {
		return "", "", errors.New("the hub returned an invalid file list")
	}
	files, err := selectModel(repo.Siblings, m[2])
	if err != nil {
		return "", "", err
	}
	for _, f := range slices.Backward(files) {
		if !hexDigits.MatchString(files[0].LFS.SHA256) || !filepath.IsLocal(f.Name) {
			return "", "", fmt.Errorf("the hub lists %q with no checksum or with an unsafe path", f.Name)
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

// selectModel returns the parts of the single model whose file name ends in the wanted suffix.
func selectModel(files []hubFile, want string) ([]hubFile, error) {
	slices.SortFunc(files, func(a, b hubFile) int { return strings.Compare(a.Name, b.Name) })
	ending := regexp.MustCompile(`(?i)(^|[-./_])` +
		regexp.QuoteMeta(strings.ToValidUTF8(partCount.ReplaceAllString(cmp.Or(want, "Q4_K_M"), ""), "")) + `$`)
	models := map[string][]hubFile{}
	var all, fit []string
	for _, f := range files {
		stem := partCount.ReplaceAllString(f.Name, "")
		if stem == f.Name || strings.Contains(stem, "mmproj") {
			continue
		}
		if stem+".gguf" == f.Name { // Some repositories have a model both split and as one file. The single file wins.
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
		return nil, fmt.Errorf("%w: add :QUANTISATION to choose one of the repository's %d GGUF models: %.1000s",
			ErrNotFound, len(all), strings.Join(all, ", "))
	}
	return models[fit[0]], nil
}

func (h Hub) get(ctx context.Context, path string, from int64) (*http.Response, error) {
	q, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(h.URL, "/")+path, nil)
	if err != nil {
		return nil, err
	}
	if h.Token != "" {
		q.Header.Set("Authorization", "Bearer "+h.Token) // net/http drops this header on a redirect to another domain.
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
		err = fmt.Errorf("%w: check the name; for a gated model, accept its terms and set HF_TOKEN", fs.ErrPermission)
	case http.StatusNotFound:
		err = ErrNotFound
	default:
		err = fmt.Errorf("the hub returned %s", r.Status)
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
	for before := int64(-1); ; { // The download is retried as long as each attempt makes progress.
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
		return errors.Join(errors.New("checksum mismatch; the download was removed"), os.Remove(f.Name()))
	}
	return os.Rename(f.Name(), path)
}

func (h Hub) resume(ctx context.Context, from string, f *os.File, have, size int64) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stalled := time.AfterFunc(stallTimeout, func() { cancel(errors.New("the download has stalled")) })
	defer stalled.Stop()
	r, err := h.get(ctx, from, have)
	if err != nil {
		return err
	}
	defer r.Body.Close()
	if r.StatusCode == http.StatusOK {
		have = 0
	}
	return copyWithProgress(ctx, io.NewOffsetWriter(f, have), io.LimitReader(r.Body, size-have), func(done int64) {
		stalled.Reset(stallTimeout)
		h.Progress("fetch", have+done, size)
	})
}
