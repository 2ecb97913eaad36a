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

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/huggingface"
	"idlemesh/gpu/model/llm"
	"idlemesh/mesh/wire"
)

// A Hub downloads models from Hugging Face or a mirror.
type Hub struct {
	URL      string
	Token    string // access token for gated models; may be empty
	Dir      string // download directory
	Progress Progress
	// Mix is the quantisation that the caller will convert to. If it is set, Fetch prefers safetensors to GGUF.
	Mix gguf.Mix
	// RetryDelay is the wait before the first retry, which doubles for each further one. Zero means one second.
	RetryDelay time.Duration
	// Retrying is called before each such wait. It may be nil.
	Retrying func(cause error, wait time.Duration)
	// Anonymous is called if the hub has rejected Token, and Fetch has done without. It may be nil.
	Anonymous func()
	// Found is called for each large file of the model, unless that is private or gated. It may be nil.
	Found func(wire.HubFile)
}

var (
	partCount = regexp.MustCompile(`(-\d{5}-of-\d{5})?\.gguf$`)
	hexDigits = regexp.MustCompile(`^[0-9a-f]{40,64}$`)
	nextPage  = regexp.MustCompile(`<([^>]*)>; *rel="next"`)
)

type hubFile struct {
	Name   string `json:"path"`
	Size   int64
	BlobID string `json:"oid"` // Git's hash, which is the only checksum of a small file
	LFS    struct {
		SHA256 string `json:"oid"`
	}
}

// A repository is one commit on the hub.
type repository struct {
	Hub
	name, commit, licence string
	files                 []hubFile
	isPublic              bool
}

// Fetch downloads all files of a model whose name satisfies OnHub, resuming an earlier download, and verifies their
// hashes. It returns the repository's licence, and the path of the first GGUF file, an ONNX file or a directory of
// safetensors. An unsupported model is refused with gguf.ErrFormat before its weights are downloaded.
func (h Hub) Fetch(ctx context.Context, name string) (path, licence string, err error) {
	a, ok := parseHubAddress(name)
	if !ok {
		return "", "", fmt.Errorf("%w: give it as hf:OWNER/REPOSITORY", ErrNotFound)
	}
	path, licence, err = h.fetch(ctx, a)
	if !errors.Is(err, errTokenRejected) {
		return path, licence, err
	}
	// The hub refuses an expired token even for a public model, which needs none.
	h.Token = ""
	path, licence, err = h.fetch(ctx, a)
	if errors.Is(err, errGated) {
		return "", "", errTokenRejected
	} else if h.Anonymous != nil {
		h.Anonymous()
	}
	return path, licence, err
}

// fetch downloads the model at an address, which is an exported pipeline, GGUF files or safetensors, and returns its
// local path and its licence.
func (h Hub) fetch(ctx context.Context, a hubAddress) (path, licence string, err error) {
	r := &repository{Hub: h, name: a.repository}
	if err := r.list(ctx, a.revision); err != nil {
		return "", "", err
	}
	if a.want == "" && needsExport(r.names()) && !r.has(".gguf") {
		return "", "", ErrNotExported
	}
	if path, err = r.fetchPipeline(ctx, a.want); path != "" || err != nil {
		return path, r.licence, err
	}
	files, unselected := selectModel(r.files, cmp.Or(a.want, string(h.Mix)))
	switch {
	case a.want == "" && r.has(".safetensors") && r.has("config.json") && (h.Mix != "" || unselected != nil):
		path, err = r.fetchSafetensors(ctx)
	case r.has(".gguf"):
		if err = unselected; err == nil {
			path, err = r.fetchGGUF(ctx, files)
		}
	case r.has(".safetensors") && a.want != "":
		err = fmt.Errorf("%w: the repository has no GGUF files; omit %q, and use --quantize", ErrNotFound, a.want)
	case r.has(".onnx"):
		_, err = selectGraph(r.names(), a.want)
		err = cmp.Or(err, ErrNotFound)
	default:
		err = fmt.Errorf("%w: the repository has neither GGUF files, ONNX files nor safetensors with a config.json",
			gguf.ErrFormat)
	}
	return path, r.licence, err
}

func (r *repository) has(suffix string) bool {
	return slices.ContainsFunc(r.files, func(f hubFile) bool { return strings.HasSuffix(f.Name, suffix) })
}

func (r *repository) names() (all []string) {
	for _, f := range r.files {
		all = append(all, f.Name)
	}
	return all
}

// maxPages bounds a repository's file list, which the hub returns in pages of 1,000 entries.
const maxPages = 20

// list finds the repository's commit at a revision, or else its latest, and its files.
func (r *repository) list(ctx context.Context, revision string) error {
	var info struct {
		SHA      string
		Private  bool
		Gated    any // false, "auto" or "manual"
		CardData struct{ License any }
	}
	path := "/api/models/" + r.name
	if revision != "" {
		path += "/revision/" + revision
	}
	if _, err := r.getJSON(ctx, path, &info); err != nil {
		return err
	}
	if !hexDigits.MatchString(info.SHA) {
		return errors.New("the hub returned an invalid commit")
	}
	r.commit = info.SHA
	r.isPublic = !info.Private && (info.Gated == nil || info.Gated == false)
	r.licence, _ = info.CardData.License.(string)
	query := "recursive=true"
	for range maxPages {
		var page []hubFile
		header, err := r.getJSON(ctx, "/api/models/"+r.name+"/tree/"+r.commit+"?"+query, &page)
		if err != nil {
			return err
		}
		r.files = append(r.files, page...)
		next := nextPage.FindStringSubmatch(header.Get("Link"))
		if next == nil {
			return nil
		}
		_, query, _ = strings.Cut(next[1], "?") // Only the query is used, so that the token goes to no other host.
	}
	return fmt.Errorf("the repository's file list exceeds %d pages", maxPages)
}

func (h Hub) getJSON(ctx context.Context, path string, v any) (header http.Header, err error) {
	err = h.retry(ctx, func() error {
		return h.get(ctx, path, "", func(r *http.Response) error {
			b, err := io.ReadAll(io.LimitReader(r.Body, 4<<20))
			header = r.Header
			if err == nil && json.Unmarshal(b, v) != nil {
				return errors.New("the hub returned an invalid file list")
			}
			return err
		})
	})
	return header, err
}

func (r *repository) urlPath(f hubFile) string {
	return (&url.URL{Path: "/" + r.name + "/resolve/" + r.commit + "/" + f.Name}).EscapedPath()
}

// directory returns where the repository's files are stored, except for GGUF files.
func (r *repository) directory() string {
	return filepath.Join(r.Dir, r.commit[:16], filepath.Base(r.name))
}

// fetchFile downloads a file to the repository's directory. It refuses a JSON file that no parser would read.
func (r *repository) fetchFile(ctx context.Context, name string) error {
	limit := int64(1 << 40)
	if ext := filepath.Ext(name); ext == ".json" || ext == ".jinja" {
		limit = huggingface.MaxFileSize
	}
	i := slices.IndexFunc(r.files, func(f hubFile) bool { return f.Name == name })
	switch {
	case i < 0 || !filepath.IsLocal(name):
		return fmt.Errorf("%w: the repository has no %.200s: %w", gguf.ErrFormat, name, fs.ErrNotExist)
	case r.files[i].Size > limit:
		return fmt.Errorf("%s: %w: it exceeds the limit of %d MiB", name, gguf.ErrFormat, limit>>20)
	}
	return r.download(ctx, r.files[i], filepath.Join(r.directory(), name))
}

// fetchSafetensors downloads the small files first, and the shards only if those describe a supported model.
func (r *repository) fetchSafetensors(ctx context.Context) (dir string, err error) {
	dir = r.directory()
	model, err := huggingface.Inspect(func(name string) ([]byte, error) {
		if err := r.fetchFile(ctx, name); err != nil {
			return nil, err
		}
		return os.ReadFile(filepath.Join(dir, name))
	})
	for i := 0; err == nil && i < len(model.Shards); i++ {
		err = r.fetchFile(ctx, model.Shards[i])
	}
	return dir, err
}

// fetchGGUF downloads the parts of a model, if the header of the first describes a supported one.
func (r *repository) fetchGGUF(ctx context.Context, parts []hubFile) (path string, err error) {
	first := parts[0]
	if strings.Contains(first.LFS.SHA256, "*") {
		return "", errGated // The hub masks the checksums of a gated repository.
	}
	if !hexDigits.MatchString(first.LFS.SHA256) || !filepath.IsLocal(first.Name) {
		return "", fmt.Errorf("the hub lists %q with no checksum or with an unsafe path", first.Name)
	}
	dir := filepath.Join(r.Dir, first.LFS.SHA256[:16])
	path = filepath.Join(dir, filepath.Base(first.Name))
	if _, missing := os.Stat(path); missing != nil {
		err = r.checkHeader(ctx, first)
	}
	for i := 0; err == nil && i < len(parts); i++ {
		err = r.download(ctx, parts[i], filepath.Join(dir, filepath.Base(parts[i].Name)))
	}
	return path, err
}

// checkHeader reads only the header of a GGUF file, and fails if the model is not supported.
func (r *repository) checkHeader(ctx context.Context, f hubFile) error {
	var head memoryFile
	var failed error
	header, err := gguf.Read(readerAtFunc(func(p []byte, off int64) (int, error) {
		// The size of the header is unknown, so each request fetches a little more than the parser needs.
		if end := off + int64(len(p)); end > int64(len(head)) {
			have := int64(len(head))
			if failed = r.copyRange(ctx, f, &head, have, min(end+2*have, f.Size), func(int64) {}); failed != nil {
				return 0, failed
			}
		}
		return copy(p, head[off:]), nil
	}), f.Size)
	if err == nil {
		err = llm.Supported(header)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", f.Name, cmp.Or(failed, err))
	}
	return nil
}

type readerAtFunc func(p []byte, off int64) (int, error)

func (f readerAtFunc) ReadAt(p []byte, off int64) (int, error) { return f(p, off) }

// A memoryFile holds a prefix of a file. A write must start within that prefix or at its end.
type memoryFile []byte

func (m *memoryFile) WriteAt(p []byte, off int64) (int, error) {
	*m = append((*m)[:off], p...)
	return len(p), nil
}

// sidecar matches the names of GGUF files that accompany a model: vision projectors, importance matrices, and the
// draft heads of speculative decoding. Some whole models have such a word later in their name.
var sidecar = regexp.MustCompile(`(?i)(^|[-._])(mmproj|imatrix|mtp|eagle3|dflash|dspark)([-._]|$)`)

// selectModel returns the parts of the single model whose file name ends in the wanted suffix. A file of exactly that
// name wins, and a sidecar loses to a model.
func selectModel(files []hubFile, want string) ([]hubFile, error) {
	slices.SortFunc(files, func(a, b hubFile) int { return strings.Compare(a.Name, b.Name) })
	suffix := strings.ToValidUTF8(partCount.ReplaceAllString(cmp.Or(want, "Q4_K_M"), ""), "")
	ending := regexp.MustCompile(`(?i)(^|[-./_])` + regexp.QuoteMeta(suffix) + `$`)
	models := map[string][]hubFile{}
	var all, exact, plain, doubtful []string
	for _, f := range files {
		stem := partCount.ReplaceAllString(f.Name, "")
		if stem == f.Name || strings.Contains(stem, "mmproj") {
			continue
		}
		_, isListed := models[stem]
		if stem+".gguf" == f.Name { // Some repositories have a model both split and as one file. The single file wins.
			models[stem] = nil
		}
		models[stem] = append(models[stem], f)
		word := sidecar.FindStringIndex(stem[strings.LastIndexByte(stem, '/')+1:])
		switch {
		case isListed:
			continue
		case stem == suffix:
			exact = append(exact, stem)
		case word != nil && word[0] == 0:
			continue
		case word != nil && ending.MatchString(stem):
			doubtful = append(doubtful, stem)
		case ending.MatchString(stem):
			plain = append(plain, stem)
		}
		all = append(all, stem)
	}
	if want == "" && len(all) == 1 {
		return models[all[0]], nil
	}
	for _, fit := range [][]string{exact, plain, doubtful} {
		if len(fit) == 1 {
			return models[fit[0]], nil
		} else if len(fit) > 1 {
			break
		}
	}
	return nil, fmt.Errorf("%w: add :QUANTISATION or /FILE to choose one of the repository's %d GGUF models: %.1000s",
		ErrNotFound, len(all), strings.Join(all, ", "))
}
