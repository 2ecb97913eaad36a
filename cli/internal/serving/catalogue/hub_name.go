package catalogue

import (
	"cmp"
	"net/url"
	"regexp"
	"strings"
)

var (
	hubName = regexp.MustCompile(`^(?:hf:|hf\.co/)(\w[\w.-]*/\w[\w.-]*)(?:[:/](.+))?$`)
	// A page's address has the repository, and then perhaps a tab, a revision and a file.
	hubPage = regexp.MustCompile(`^(?:hf:)?(?:https?://)?(?:www\.)?(?:huggingface|hf)\.co/(\w[\w.-]*/\w[\w.-]*)` +
		`(?:/(?:tree|blob|resolve)/([^/?#]+)(?:/([^?#]*))?|/(?:discussions|commits)[^?#]*|[:/]([^?#]*))?` +
		`(?:\?([^#]*))?(?:#.*)?$`)
	// The page of a file such as config.json stands for the model that the file belongs to.
	partOfAModel = regexp.MustCompile(`^[^/]*\.(json|safetensors|md|txt|jinja)$`)
)

// A hubAddress names a model on the hub.
type hubAddress struct {
	repository string
	revision   string // as a segment of a URL; empty for the main branch
	want       string // a quantisation or a file; may be empty
}

// OnHub reports whether text has the form hf:OWNER/REPOSITORY, optionally followed by :QUANTISATION or /FILE, or is
// the address of a repository's page or file on huggingface.co.
func OnHub(text string) bool {
	_, ok := parseHubAddress(text)
	return ok
}

// parseHubAddress parses a model's name on the hub, or the URL of its page or of one of its files.
func parseHubAddress(text string) (a hubAddress, ok bool) {
	page := hubPage.FindStringSubmatch(text)
	if page == nil {
		if name := hubName.FindStringSubmatch(text); name != nil {
			return hubAddress{repository: name[1], want: name[2]}, true
		}
		return a, false
	}
	a.repository = page[1]
	if page[2] != "main" {
		a.revision = page[2]
	}
	query, _ := url.ParseQuery(page[5]) // The well-formed parameters are enough.
	file := strings.TrimSuffix(page[3], "/")
	if plain, err := url.PathUnescape(file); err == nil {
		file = plain
	}
	a.want = cmp.Or(file, page[4], query.Get("show_file_info"))
	if partOfAModel.MatchString(a.want) {
		a.want = ""
	}
	return a, true
}
