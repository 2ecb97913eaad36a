package client

import (
	"bytes"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"

	"idlemesh/mesh/identity"
)

var errKey = errors.New("it is a private key, which is never uploaded as data; a job gets its own keys with --secret")

// isHome reports whether a directory holds an account's key beside the files of a mesh or a node.
func isHome(fsys fs.FS, dir string) bool {
	name := path.Join(dir, "key")
	info, err := fs.Stat(fsys, name)
	return err == nil && isKeyFile(fsys, name, info) &&
		(exists(fsys, path.Join(dir, "mesh.cbor")) || exists(fsys, path.Join(dir, "node.key")))
}

// isKeyFile reports whether a file has the format of a home's keys.
func isKeyFile(fsys fs.FS, name string, info fs.FileInfo) bool {
	return info.Mode().IsRegular() && identity.MayBeKeyFile(info.Size()) &&
		isKey(func() (io.ReadCloser, error) { return fsys.Open(name) })
}

// isKey is like isKeyFile. A file that cannot be read fails later, when it is uploaded.
func isKey(open func() (io.ReadCloser, error)) bool {
	r, err := open()
	if err != nil {
		return false
	}
	defer r.Close()
	return identity.IsKeyFile(r)
}

// These names and extensions are those of credentials whose content has no recognisable form.
var (
	credentialNames = []string{
		".envrc", ".netrc", "_netrc", ".pgpass", ".my.cnf", ".git-credentials", ".pypirc", ".htpasswd", ".s3cfg",
		"credentials", "credentials.json", "kaggle.json", "rclone.conf",
		"secrets.yaml", "secrets.yml", "secrets.json", "secrets.toml",
	}
	credentialExtensions = []string{".p12", ".pfx", ".jks", ".keystore", ".kdbx", ".keytab", ".tfstate"}
	templateWords        = []string{"example", "sample", "template"}
)

// backupExtensions are what editors, Terraform and people append to the name of a copy.
var backupExtensions = []string{".bak", ".backup", ".old", ".orig", ".save", ".tmp"}

// isCredentialName reports whether a file has the name of a credential, or of a backup of one.
func isCredentialName(name string) bool {
	base := strings.TrimRight(strings.ToLower(path.Base(name)), "~")
	extension := path.Ext(base)
	if slices.Contains(backupExtensions, extension) {
		return isCredentialName(strings.TrimSuffix(base, extension))
	}
	if extension == ".env" || strings.HasPrefix(base, ".env.") {
		isTemplate := func(word string) bool { return slices.Contains(templateWords, word) }
		return !slices.ContainsFunc(strings.Split(base, "."), isTemplate)
	}
	return slices.Contains(credentialNames, base) || slices.Contains(credentialExtensions, extension)
}

// Only files of these sizes are searched for credentials. A larger one is data that at most mentions one.
const minCredential, maxCredential = 26, 64 << 10

// isCredential reports whether a regular file has the name or the content of a credential.
func (l *lister) isCredential(m member, f io.Reader, size int64) (bool, error) {
	if isCredentialName(m.name) || m.isNamed && isCredentialName(m.disk) {
		return true, nil
	}
	if size < minCredential || size > maxCredential {
		return false, nil
	}
	l.buffer = slices.Grow(l.buffer[:0], int(size))[:size]
	n, err := io.ReadFull(f, l.buffer)
	if err != nil && err != io.EOF && err != io.ErrUnexpectedEOF { // The upload notices a file that has shrunk.
		return false, err
	}
	return holdsCredential(l.buffer[:n]), nil
}

// credentialForms match private keys, and the tokens of common services. Each starts with a literal, which package
// regexp finds quickly, and has a long word in the sense of hasLongWord.
var credentialForms = compileAll(
	// PEM, OpenSSH and OpenPGP, also inside a string of JSON or a block of YAML.
	`PRIVATE KEY( BLOCK)?-----(\s|\\[nr]|[\w-]+: .*)+[A-Za-z0-9+/]{40}`,
	`PuTTY-User-Key-File-\d: `,
	`AGE-SECRET-KEY-1[0-9A-Z]{58}`,
	`client-key-data: *"?[A-Za-z0-9+/]{40}`,
	`secret_access_key["']?\s*[=:]\s*["']?[A-Za-z0-9+/]{40}`,
	`SECRET_ACCESS_KEY["']?\s*[=:]\s*["']?[A-Za-z0-9+/]{40}`,
	`SecretAccessKey["']?\s*[=:]\s*["']?[A-Za-z0-9+/]{40}`,
	`Access key ID,Secret access key`,
	`AccountKey=[A-Za-z0-9+/]{86}==`,
	`"auths":\s*\{[^}]*"auth":\s*"[A-Za-z0-9+/]{28}`,
	`"client_secret":\s*"[\w/-]{28}`,
	`"refresh_token":\s*"[\w/-]{28}`,
	// Web pages have public keys of Google in the same form, so it counts only alone or in a variable.
	`^AIza[\w-]{35}\s*$`,
	`API_KEY["']?\s*[=:]\s*["']?AIza[\w-]{35}`,
	`_authToken=[\w-]{28}`,
	`npm_[A-Za-z0-9]{36}\b`,
	`hf_[A-Za-z]{34}\b`,
	`gh[opsu]_[A-Za-z0-9]{36}\b`,
	`github_pat_\w{82}`,
	`glpat-[\w-]{20}`,
	`sk-(proj|svcacct|admin|ant)-[\w-]{80}`,
	`sk-[A-Za-z0-9]{20}T3BlbkFJ`,
	`sk_live_[A-Za-z0-9]{24}`, // Stripe's pk_live_ is public, and is in the pages of shops.
	`rk_live_[A-Za-z0-9]{24}`,
	`xox[bp]-\d+-[\w-]{24}`,
	`im-[a-z2-7]{26}\b`, // an API key of meshctl serve
	invitePrefix+`[a-z2-7]{64}`,
)

func compileAll(expressions ...string) (all []*regexp.Regexp) {
	for _, e := range expressions {
		all = append(all, regexp.MustCompile(e))
	}
	return all
}

// holdsCredential reports whether a file's content is a private key in DER, or a text with one of credentialForms.
func holdsCredential(data []byte) bool {
	const derSequence = 0x30
	if bytes.HasPrefix(data, []byte("\xff\xfe")) { // PowerShell redirects to UTF-16.
		data = bytes.ReplaceAll(data, []byte{0}, nil)
	}
	if bytes.HasPrefix(data, []byte{derSequence}) && isDERKey(data) {
		return true
	}
	return bytes.IndexByte(data, 0) < 0 && hasLongWord(data) &&
		slices.ContainsFunc(credentialForms, func(form *regexp.Regexp) bool { return form.Match(data) })
}

func isDERKey(data []byte) bool {
	_, errPKCS8 := x509.ParsePKCS8PrivateKey(data)
	_, errPKCS1 := x509.ParsePKCS1PrivateKey(data)
	_, errSEC1 := x509.ParseECPrivateKey(data)
	return errPKCS8 == nil || errPKCS1 == nil || errSEC1 == nil
}

// hasLongWord reports whether a text may have a token, which is at least minCredential characters of base64 or
// base64url. Prose and tables have no such word, and so need no regular expression.
func hasLongWord(text []byte) bool {
	const window, ones = 16, 0x0101_0101_0101_0101
	const step = minCredential - window + 1 // Every token then covers some window.
	for ; len(text) >= window; text = text[step:] {
		// This passes most windows at once: they have a byte below '+', such as a space, or one beyond ASCII.
		a, b := binary.LittleEndian.Uint64(text), binary.LittleEndian.Uint64(text[8:])
		if (a|(a-'+'*ones)|b|(b-'+'*ones))&(0x80*ones) != 0 {
			continue
		}
		if !slices.ContainsFunc(text[:window], func(c byte) bool { return !isWordByte(c) }) {
			return true
		}
	}
	return false
}

func isWordByte(c byte) bool {
	return c|0x20 >= 'a' && c|0x20 <= 'z' || c >= '0' && c <= '9' || c == '+' || c == '/' || c == '-' || c == '_'
}
