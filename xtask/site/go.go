// Generates the Go reference: go run go.go MODULE_DIRECTORY OUTPUT.
//
// pkg.go.dev shows only published modules, and the Go tools serve documentation but do not write it to files.
package main

import (
	_ "embed"
	"go/ast"
	"go/doc"
	"go/doc/comment"
	"go/format"
	"go/parser"
	"go/printer"
	"go/token"
	"html/template"
	"log"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

const module = "github.com/ticketing-lock/ticketing/bindings/go"

// The public packages, by directory.
var packages = []string{"", "fencing", "ticketingtest", "gocron", "goose", "otel"}

//go:embed go.html
var layout string

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func pageName(directory string) string {
	if directory == "" {
		return "index.html"
	}
	return directory + ".html"
}

// page is the data of the layout.
type page struct {
	*doc.Package
	positions *token.FileSet
}

func load(root, directory string) page {
	positions := token.NewFileSet()
	var files []*ast.File
	for _, name := range must(filepath.Glob(filepath.Join(root, directory, "*.go"))) {
		files = append(files, must(parser.ParseFile(positions, name, nil, parser.ParseComments)))
	}
	return page{must(doc.NewFromFiles(positions, files, path.Join(module, directory))), positions}
}

// Comment renders a doc comment. Links to other modules lead to pkg.go.dev.
func (p page) Comment(text string) template.HTML {
	renderer := p.Printer()
	renderer.DocLinkURL = func(link *comment.DocLink) string {
		directory, isOurs := strings.CutPrefix(link.ImportPath, module)
		if directory = strings.TrimPrefix(directory, "/"); isOurs && slices.Contains(packages, directory) {
			local := comment.DocLink{Recv: link.Recv, Name: link.Name}
			return pageName(directory) + local.DefaultURL("")
		}
		return link.DefaultURL("https://pkg.go.dev")
	}
	return template.HTML(renderer.HTML(p.Parser().Parse(text)))
}

// Code formats a declaration.
func (p page) Code(node any) (string, error) {
	var code strings.Builder
	err := format.Node(&code, p.positions, node)
	return code.String(), err
}

// Example formats the body of an example, without its braces.
func (p page) Example(example *doc.Example) (string, error) {
	code, err := p.Code(&printer.CommentedNode{Node: example.Code, Comments: example.Comments})
	return strings.TrimSpace(strings.ReplaceAll(strings.Trim(code, "{}"), "\n\t", "\n")), err
}

// fields returns the names of a struct's fields, which doc comments can link to.
func fields(t *doc.Type) (names []string) {
	if declared, ok := t.Decl.Specs[0].(*ast.TypeSpec).Type.(*ast.StructType); ok {
		for _, field := range declared.Fields.List {
			for _, name := range field.Names {
				names = append(names, name.Name)
			}
		}
	}
	return names
}

func main() {
	root, output := os.Args[1], os.Args[2]
	if err := os.MkdirAll(output, 0o777); err != nil {
		log.Fatal(err)
	}
	for _, directory := range packages {
		p := load(root, directory)
		functions := template.FuncMap{
			"comment": p.Comment, "code": p.Code, "example": p.Example, "fields": fields,
			"packages": func() []string { return packages }, "pageName": pageName,
			"receiver": func(f *doc.Func) string { return strings.TrimPrefix(f.Recv, "*") },
		}
		var html strings.Builder
		if err := must(template.New("page").Funcs(functions).Parse(layout)).Execute(&html, p); err != nil {
			log.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(output, pageName(directory)), []byte(html.String()), 0o666); err != nil {
			log.Fatal(err)
		}
	}
}
