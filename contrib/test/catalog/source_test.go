//go:build lint

package catalog

import (
	"go/ast"
	"go/constant"
	"strings"
	"sync"
	"testing"

	"golang.org/x/tools/go/packages"
)

const (
	module = "fleet.example/fleet/"
	root   = "../../.."
)

var load = sync.OnceValues(func() ([]*packages.Package, error) {
	config := &packages.Config{Dir: root, Mode: packages.NeedDeps | packages.NeedName | packages.NeedImports | packages.NeedSyntax | packages.NeedTypes | packages.NeedTypesInfo}
	return packages.Load(config, "./core/...", "./agentd/...", "./planed/...", "./plugins/...", "./transports/...")
})

// inspect calls visit() for each node of the product's source code.
func inspect(t *testing.T, visit func(p *packages.Package, n ast.Node)) {
	t.Helper()
	all, err := load()
	if err != nil {
		t.Fatal(err)
	}

	for _, p := range all {
		if len(p.Errors) > 0 {
			t.Fatalf("Errors = %v, want nothing", p.Errors)
		}
		if strings.HasSuffix(p.PkgPath, "test") || strings.Contains(p.PkgPath, "/conformance") {
			continue
		}
		for _, file := range p.Syntax {
			for n := range ast.Preorder(file) {
				visit(p, n)
			}
		}
	}
}

// constantText returns the value of a constant string, or "" for another expression.
func constantText(p *packages.Package, e ast.Expr) string {
	if v := p.TypesInfo.Types[e].Value; v != nil && v.Kind() == constant.String {
		return constant.StringVal(v)
	}
	return ""
}

// lastName returns "c" for the expressions c and a.b.c, and "" for others.
func lastName(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return e.Sel.Name
	}
	return ""
}
