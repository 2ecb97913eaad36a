package gokernel

import (
	"bytes"
	"cmp"
	_ "embed"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
)

// ListArguments returns the arguments of the go command whose output Translate takes. The build's flags follow them.
func ListArguments() []string {
	return []string{"list", "-export", "-deps", "-json=ImportPath,Name,Dir,GoFiles,Export,Standard,Imports,ImportMap"}
}

// A listedPackage is an entry in the output of go list.
type listedPackage struct {
	ImportPath, Name, Dir, Export string
	GoFiles, Imports              []string
	ImportMap                     map[string]string
	Standard                      bool
}

// A program holds the packages of a build, and reads their sources on demand.
//
// Each source sees its imports through export data, so one declaration can have two objects. Functions and variables
// are therefore found by name, and types are only ever taken apart, never compared.
type program struct {
	packages  []*listedPackage
	byPath    map[string]*listedPackage
	overlay   map[string]string
	positions *token.FileSet
	exports   types.Importer
	sources   map[string]*source

	inlined map[*ast.FuncDecl]bool // by any kernel
	exposed []escapeSite
}

// A source is a type-checked package.
type source struct {
	isLibrary bool // Faults and errors name the caller's line instead of its own.
	files     []*ast.File
	info      *types.Info
	functions map[string]*ast.FuncDecl // by functionName
	values    map[string]ast.Expr      // the initializers of package-level variables
	usage     usage
}

// newProgram reads the packages of a build from the output of go list. It does not read their sources yet.
func newProgram(listing []byte, overlay map[string]string) (*program, error) {
	p := &program{
		byPath: map[string]*listedPackage{}, overlay: overlay, positions: token.NewFileSet(), sources: map[string]*source{},
		inlined: map[*ast.FuncDecl]bool{},
	}
	for decoder := json.NewDecoder(bytes.NewReader(listing)); decoder.More(); {
		listed := new(listedPackage)
		if err := decoder.Decode(listed); err != nil {
			return nil, fmt.Errorf("read the output of go list: %w", err)
		}
		p.packages = append(p.packages, listed)
		p.byPath[listed.ImportPath] = listed
	}
	p.exports = importer.ForCompiler(p.positions, "gc", func(path string) (io.ReadCloser, error) {
		if p.byPath[path] == nil {
			return nil, fmt.Errorf("the build has no package %s", path)
		}
		return os.Open(p.byPath[path].Export)
	})
	return p, nil
}

func (p *program) readFile(listed *listedPackage, name string) ([]byte, error) {
	path := filepath.Join(listed.Dir, name)
	return os.ReadFile(cmp.Or(p.overlay[path], path))
}

// mentionsMarker reports whether a package's source may contain kernels. It also reports true if the source cannot be
// read, so that load reports the error.
func (p *program) mentionsMarker(listed *listedPackage) bool {
	for _, name := range listed.GoFiles {
		text, err := p.readFile(listed, name)
		if err != nil || bytes.Contains(text, []byte("\n"+marker)) || bytes.Contains(text, []byte("\n"+spacedMarker)) {
			return true
		}
	}
	return false
}

// arrayPackage ends the path of package array, which begins with that of the SDK's module.
const arrayPackage = "/gpu/array"

// preludePath stands for the package of the operators that are written in Go.
const preludePath = "<prelude>"

//go:embed prelude.go.txt
var prelude []byte

// load returns the source of a package.
func (p *program) load(path string) (*source, error) {
	if pkg := p.sources[path]; pkg != nil {
		return pkg, nil
	}
	listed := p.byPath[path]
	if path == preludePath {
		listed = &listedPackage{ImportPath: path, GoFiles: []string{"prelude.go"}, Standard: true}
	} else if listed == nil {
		return nil, fmt.Errorf("the build has no package %s", path)
	}
	pkg := &source{isLibrary: listed.Standard || isSDK(path)}
	for _, name := range listed.GoFiles {
		file, err := p.parse(listed, name)
		if err != nil {
			return nil, err
		}
		pkg.files = append(pkg.files, file)
	}
	if err := p.check(listed, pkg); err != nil {
		return nil, fmt.Errorf("read package %s: %w; if your Go is newer than %s, which built meshctl, update meshctl",
			path, err, runtime.Version())
	}
	pkg.index()
	pkg.usage = analyse(pkg)
	p.sources[path] = pkg
	return pkg, nil
}

func (p *program) parse(listed *listedPackage, name string) (file *ast.File, err error) {
	text := prelude
	if listed.ImportPath != preludePath {
		if text, err = p.readFile(listed, name); err != nil {
			return nil, err
		}
	}
	return parser.ParseFile(p.positions, name, text, parser.ParseComments|parser.SkipObjectResolution)
}

type importerFunc func(path string) (*types.Package, error)

func (f importerFunc) Import(path string) (*types.Package, error) { return f(path) }

// check type-checks a package's files against the export data of its imports.
func (p *program) check(listed *listedPackage, pkg *source) error {
	pkg.info = &types.Info{
		Types:      map[ast.Expr]types.TypeAndValue{},
		Defs:       map[*ast.Ident]types.Object{},
		Uses:       map[*ast.Ident]types.Object{},
		Instances:  map[*ast.Ident]types.Instance{},
		Selections: map[*ast.SelectorExpr]*types.Selection{},
	}
	config := types.Config{Sizes: sizes(), Importer: importerFunc(func(path string) (*types.Package, error) {
		return p.exports.Import(cmp.Or(listed.ImportMap[path], path))
	})}
	_, err := config.Check(listed.ImportPath, p.positions, pkg.files, pkg.info)
	return err
}

// index fills the package's tables of function declarations and variable initializers, by name.
func (pkg *source) index() {
	pkg.functions = map[string]*ast.FuncDecl{}
	for _, file := range pkg.files {
		for _, decl := range file.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok {
				pkg.functions[functionName(pkg.info.Defs[f.Name].(*types.Func))] = f
			}
		}
	}
	pkg.values = map[string]ast.Expr{}
	for _, initializer := range pkg.info.InitOrder {
		if len(initializer.Lhs) == 1 {
			pkg.values[initializer.Lhs[0].Name()] = initializer.Rhs
		}
	}
}

// functionName returns "Name" or "Type.Name".
func functionName(f *types.Func) string {
	if receiver := receiverType(f); receiver != nil {
		return receiver.Obj().Name() + "." + f.Name()
	}
	return f.Name()
}

// receiverType returns the type that has a method, or nil.
func receiverType(f *types.Func) *types.Named {
	receiver := f.Signature().Recv()
	if receiver == nil {
		return nil
	}
	typ := types.Unalias(receiver.Type())
	if pointer, ok := typ.(*types.Pointer); ok {
		typ = types.Unalias(pointer.Elem())
	}
	named, _ := typ.(*types.Named)
	return named
}

// isSDK reports whether a package is array, or one of those for kernels below it.
func isSDK(path string) bool {
	return strings.Contains(path+"/", arrayPackage+"/") && !strings.Contains(path, "/testdata/")
}
