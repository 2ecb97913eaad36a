package client

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"
)

// maxFiles bounds the files of an input directory.
const maxFiles = 100_000

// Links says what an input directory does with a symbolic link whose target is not among its own files. Such a link in
// a cloned repository could name any of the tenant's private files.
type Links uint8

// These are the values of Links.
const (
	RefuseLinks Links = iota
	FollowLinks
	SkipLinks
)

// A Listing describes what an upload of an input directory contains.
type Listing struct {
	// Files are the regular files and the followed links, in the order of a walk.
	Files []File
	// Hidden and Keys are the paths that are left out because they are known to be no data. The former belong to tools,
	// as .git does, and the latter are homes of meshctl.
	Hidden, Keys []string
	// Superseded are the paths of Input.Superseded that are left out.
	Superseded []string
}

// A File is a member of an input directory, with its metadata at the time of listing.
type File struct {
	Path string
	Info fs.FileInfo
}

// List returns the contents of an input directory, which is sent whole or not at all.
//
// It leaves out what Skip matches, and what is known to be no data, such as .git or a virtual environment. It fails,
// and names the paths, if Send and Skip leave open what becomes of a file that git ignores, of a dot file that git does
// not track, or of a credential. To learn what git ignores and tracks, it runs git.
func (in Input) List() (Listing, error) {
	if in.Listing != nil {
		return *in.Listing, nil
	}
	if isHome(in.Dir, ".") {
		return Listing{}, errors.New("it is a home, whose keys are never uploaded; name a file or a directory in it")
	}
	top, err := fs.Stat(in.Dir, ".")
	if err != nil {
		return Listing{}, err
	}
	l := lister{in: in, undecided: map[string][]string{}}
	if in.Hidden {
		in.Send = append(slices.Clip(in.Send), ".*")
	}
	if l.send, err = parsePatterns(in.Send); err != nil {
		return Listing{}, err
	}
	if l.skip, err = parsePatterns(in.Skip); err != nil {
		return Listing{}, err
	}
	named := diskPath(in.Dir)
	root := member{name: ".", disk: resolve(named), isNamed: true}
	err = l.addDirectory(root, top)
	if err == nil {
		err = l.addLinks()
	}
	topNames := []string{in.Name, filepath.Base(filepath.Clean(named)), path.Base(root.disk)}
	for _, p := range l.skip {
		err = cmp.Or(err, p.refuseMissed(top, topNames, l.Files), p.refuseList(l.Files))
	}
	if l.sendsSuperseded && l.Superseded != nil {
		l.ask(ignoredDoubt, l.Superseded...)
	}
	if err == nil {
		err = l.refuseUndecided()
	}
	if err != nil {
		return Listing{}, err
	}
	return l.Listing, nil
}

const (
	credentialDoubt = "credentials, which --send takes only by name and without wildcards"
	ignoredDoubt    = "ignored by git"
)

type lister struct {
	Listing
	in          Input
	send, skip  patterns
	directories int
	links       []member            // They wait until it is known whether their targets are sent.
	sent        pathSet             // the paths on disk of what the input contains
	undecided   map[string][]string // names, by the reason for asking
	buffer      []byte              // for the search for credentials

	sendsSuperseded bool // One of Input.Superseded is sent although Send does not match it.
}

// A pathSet hashes its paths only when it is asked for one, which never happens in a directory without links.
type pathSet struct {
	added  []string
	hashed map[string]bool
}

func (s *pathSet) add(name string) { s.added = append(s.added, name) }

func (s *pathSet) has(name string) bool {
	if s.hashed == nil {
		s.hashed = map[string]bool{}
	}
	for _, added := range s.added {
		s.hashed[added] = true
	}
	s.added = s.added[:0]
	return s.hashed[name]
}

// A member is a path in an input directory, with what follows from the directories above it.
type member struct {
	name      string
	disk      string // the absolute path with slashes, or empty if the input is not on disk
	ancestors []fs.FileInfo
	git       checkout

	isRegular bool
	isNamed   bool // It is the input itself, or the target of a followed link.
	isChosen  bool // Send matches it or a directory above it.
	isSkipped bool // So does Skip.
	isNoData  bool
	hasVenv   bool // It is a directory that a virtual environment shares with other files.
	isAlias   bool // A link leads to it, but it has a place of its own in the input, where it has been decided.

	// If doubt is not empty, the user must decide for that reason. The topmost such path is doubted.
	doubt, doubted string
}

// addDirectory lists a directory.
func (l *lister) addDirectory(dir member, info fs.FileInfo) error {
	if slices.ContainsFunc(dir.ancestors, func(a fs.FileInfo) bool { return os.SameFile(a, info) }) {
		return fmt.Errorf("%s is a link to a directory that contains it; remove the link, or pass --skip", dir.name)
	}
	l.directories++
	if l.directories > maxFiles { // Links can reach one directory by exponentially many paths.
		return fmt.Errorf("more than %d directories", maxFiles)
	}
	entries, err := fs.ReadDir(l.in.Dir, dir.name)
	if err != nil {
		return err
	}
	dir.ancestors = append(slices.Clip(dir.ancestors), info)
	has := func(name string) bool {
		return slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == name })
	}
	isCheckout := has(".git")
	dir.hasVenv = !dir.isNamed && !dir.isNoData && has(venvMarker)
	mayBeTracked := dir.doubted == "" && !dir.isAlias // A submodule may be below a dot directory.
	if dir.disk != "" && mayBeTracked && (dir.isNamed || isCheckout) {
		if dir.git, err = askGit(dir.disk); err != nil {
			dir.doubt = fmt.Sprintf("perhaps ignored by git, which has failed (%v)", err)
		}
	}
	if !dir.isSkipped && !dir.isNoData {
		l.sent.add(dir.disk)
	}
	for _, e := range entries {
		if l.isReported(dir) {
			break
		}
		if err := l.add(dir, e); err != nil {
			return err
		}
	}
	return nil
}

// add applies the rules that need only the name of a directory's entry.
func (l *lister) add(dir member, e fs.DirEntry) error {
	m := dir
	m.name, m.isNamed = strings.TrimPrefix(dir.name+"/"+e.Name(), "./"), false
	m.isRegular = e.Type().IsRegular()
	if m.disk != "" {
		m.disk = strings.TrimSuffix(dir.disk, "/") + "/" + e.Name()
	}
	isTracked := func() bool { return m.git.tracks(m.disk) } // Most files need no such search.
	m.isChosen = m.isChosen || l.send.match(m)
	m.isSkipped = m.isSkipped || l.skip.match(m)
	switch {
	case l.send.name(m) && !l.skip.name(m):
		m.isSkipped, m.isNoData = false, false
	case m.isAlias:
		m.isSkipped = m.isSkipped || !l.sent.has(m.disk)
	case isNoData(l.in.Dir, m.name, e.Type()):
		m.isNoData = true
		if !isTracked() && !m.isSkipped && !dir.isNoData {
			l.Hidden = append(l.Hidden, m.name)
		}
	}
	isLeftOut := m.isSkipped || m.isNoData && !isTracked()
	if isLeftOut && (!e.IsDir() || !l.send.nameBelow(m.name)) {
		return nil
	}
	if !utf8.ValidString(m.name) {
		return fmt.Errorf("%q: the name is not UTF-8: rename the file", m.name)
	}
	if strings.Contains(e.Name(), `\`) { // A provider would reject the job, but only after the upload.
		return fmt.Errorf("%s: a job cannot read a name with a backslash; rename it, or pass --skip", m.name)
	}

	switch {
	case m.isChosen, m.isAlias:
		m.doubt, m.doubted = "", ""
	case m.doubt != "":
	case m.git.ignores(m.disk):
		m.doubt = ignoredDoubt
	case dir.hasVenv && slices.Contains(venvParts, e.Name()) && !slices.Contains(gitNames, e.Name()):
		m.doubt = "parts of a virtual environment beside other files"
	case isUnknownDotFile(e.Name()) && !hubSnapshot.MatchString(m.disk):
		m.doubt = "dot files, all of which --hidden sends"
	}
	if m.doubt != "" {
		switch tracked := isTracked(); {
		case tracked && !e.IsDir():
			m.doubt, m.doubted = "", ""
		case !tracked && m.doubted == "":
			m.doubted = m.name
		}
	}
	switch {
	case m.doubt == ignoredDoubt && m.isRegular && l.in.Superseded[m.name]:
		l.Superseded = append(l.Superseded, m.name)
		return nil
	case m.doubt != "" && !e.IsDir() && m.doubted == m.name && isCredentialName(m.name):
		l.ask(credentialDoubt, m.name)
		return nil
	case m.doubt != "" && !e.IsDir():
		l.ask(m.doubt, m.doubted)
		return nil
	case e.Type() == fs.ModeSymlink:
		l.sent.add(m.disk)
		l.links = append(l.links, m)
		return nil
	case m.isRegular:
		return l.addFile(m)
	}
	return l.addContent(m)
}

// addContent lists a member by its type, or by that of its target.
func (l *lister) addContent(m member) error {
	info, err := fs.Stat(l.in.Dir, m.name)
	switch {
	case err != nil:
		return err
	case info.IsDir() && isHome(l.in.Dir, m.name):
		l.Keys = append(l.Keys, m.name)
		return nil
	case info.IsDir():
		return l.addDirectory(m, info)
	case !info.Mode().IsRegular():
		return fmt.Errorf("%s is not a regular file; write its data to one, or pass --skip", m.name)
	}
	return l.addFile(m)
}

// addFile lists a regular file, unless it is a credential.
func (l *lister) addFile(m member) error {
	if len(l.Files) == maxFiles {
		return fmt.Errorf("more than %d files", maxFiles)
	}
	f, err := l.in.Dir.Open(m.name)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	isSecret, err := l.isCredential(m, f, info.Size())
	switch {
	case err != nil:
		return err
	case isSecret && isKeyFile(l.in.Dir, m.name, info):
		l.ask("keys of an account or a node, which can only be skipped", m.name)
	case isSecret && !m.isAlias && !l.send.name(m):
		l.ask(credentialDoubt, m.name)
	default:
		l.sent.add(m.disk)
		l.Files = append(l.Files, File{m.name, info})
		l.sendsSuperseded = l.sendsSuperseded || !m.isChosen && l.in.Superseded[m.name]
	}
	return nil
}

// addLinks lists the targets of the links, and restores the order of a walk.
func (l *lister) addLinks() error {
	for i := 0; i < len(l.links); i++ { // A target may have further links.
		m := l.links[i]
		target := resolve(m.disk)
		m.isAlias = target != "" && l.sent.has(target)
		isForeign := !m.isAlias && !isInStore(m.disk, target) && !l.send.name(m)
		switch {
		case isForeign && l.in.Links == SkipLinks:
			continue
		case isForeign && l.in.Links == RefuseLinks:
			l.ask("links to files that are not in the input, which need --links follow or --links skip", m.name)
			continue
		}
		m.disk, m.isNamed = target, true
		if err := l.addContent(m); err != nil {
			return err
		}
	}
	if len(l.links) > 0 {
		slices.SortFunc(l.Files, func(a, b File) int {
			return strings.Compare(strings.ReplaceAll(a.Path, "/", "\x00"), strings.ReplaceAll(b.Path, "/", "\x00"))
		})
	}
	return nil
}

// ask notes paths that need the user's decision.
func (l *lister) ask(reason string, names ...string) {
	l.undecided[reason] = append(l.undecided[reason], names...)
}

// isReported reports whether the refusal already names a directory, so that the rest of it need not be read.
func (l *lister) isReported(dir member) bool {
	names := l.undecided[dir.doubt]
	return len(names) > 0 && names[len(names)-1] == dir.doubted
}

func (l *lister) refuseUndecided() error {
	const maxNamed = 12
	var parts []string
	for reason, names := range l.undecided {
		list := strings.Join(names[:min(len(names), maxNamed)], ", ")
		if len(names) > maxNamed {
			list += fmt.Sprintf(" and %d more", len(names)-maxNamed)
		}
		parts = append(parts, reason+": "+list)
	}
	if parts == nil {
		return nil
	}
	slices.Sort(parts)
	return fmt.Errorf("decide with --send PATTERN or --skip PATTERN what to upload; %s", strings.Join(parts, "; "))
}

// diskPath returns the path by which a file system was opened, or "" if it is not on disk.
func diskPath(fsys fs.FS) string {
	top, err := fsys.Open(".")
	if err != nil {
		return ""
	}
	defer top.Close()
	onDisk, ok := top.(*os.File)
	if !ok {
		return ""
	}
	return onDisk.Name()
}

// resolve returns an absolute path with slashes and without links, or "" if there is none.
func resolve(name string) string {
	if name == "" {
		return ""
	}
	name, err := filepath.Abs(name)
	if err == nil {
		name, err = filepath.EvalSymlinks(name)
	}
	if err != nil {
		return ""
	}
	return filepath.ToSlash(name)
}
