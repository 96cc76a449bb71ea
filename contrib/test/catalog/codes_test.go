//go:build lint

package catalog

import (
	"go/ast"
	"go/types"
	"regexp"
	"testing"

	"golang.org/x/tools/go/packages"

	"fleet.example/fleet/core/cli/helpcodes"
)

var (
	holdsCode = regexp.MustCompile(`^([cC]ode|[bB]locker|OrderWaits)([A-Z]|$)|[a-z]Code$|^Order(TaskLimit|WindowMissed)$`)
	isCode    = regexp.MustCompile(`^[a-z][a-z0-9_]*[a-z0-9]$`)
)

// codesInSource returns the constant strings that become a code, each with one of its places. A code is known by the name
// of the constant, variable, field, parameter or result that gets it.
func codesInSource(t *testing.T) map[string]string {
	found := map[string]string{}
	inspect(t, func(p *packages.Package, n ast.Node) {
		eachBinding(p, n, func(name string, value ast.Expr) {
			if !holdsCode.MatchString(name) {
				return
			}

			values := []ast.Expr{value}
			if call, ok := value.(*ast.CallExpr); ok && lastName(call.Fun) == "Or" {
				values = call.Args
			}

			for _, v := range values {
				if code := constantText(p, v); isCode.MatchString(code) {
					found[code] = p.Fset.Position(v.Pos()).String()
				}
			}
		})
	})

	return found
}

// eachBinding calls bind() for each value that a node gives to a name, or compares with it.
func eachBinding(p *packages.Package, n ast.Node, bind func(name string, value ast.Expr)) {
	switch n := n.(type) {
	case *ast.ValueSpec:
		for i, value := range n.Values {
			bind(n.Names[i].Name, value)
		}
	case *ast.AssignStmt:
		for i, value := range n.Rhs {
			bind(lastName(n.Lhs[i]), value)
		}
	case *ast.BinaryExpr:
		bind(lastName(n.X), n.Y)
	case *ast.SwitchStmt:
		for _, clause := range n.Body.List {
			for _, value := range clause.(*ast.CaseClause).List {
				bind(lastName(n.Tag), value)
			}
		}
	case *ast.CompositeLit:
		fields, isStruct := p.TypesInfo.TypeOf(n).Underlying().(*types.Struct)
		for i, element := range n.Elts {
			if pair, ok := element.(*ast.KeyValueExpr); ok {
				bind(lastName(pair.Key), pair.Value)
			} else if isStruct {
				bind(fields.Field(i).Name(), element)
			}
		}
	case *ast.CallExpr:
		if signature, ok := p.TypesInfo.TypeOf(n.Fun).(*types.Signature); ok {
			bindAll(signature.Params(), n.Args, bind)
		}
	case *ast.FuncDecl:
		results := p.TypesInfo.Defs[n.Name].(*types.Func).Signature().Results()
		for inner := range ast.Preorder(n) {
			if statement, ok := inner.(*ast.ReturnStmt); ok && len(statement.Results) > 0 {
				bindAll(results, statement.Results, bind)
				bind(n.Name.Name, statement.Results[0])
			}
		}
	}
}

func bindAll(names *types.Tuple, values []ast.Expr, bind func(name string, value ast.Expr)) {
	for i := range min(names.Len(), len(values)) {
		bind(names.At(i).Name(), values[i])
	}
}

func TestEveryCodeIsInTheTable(t *testing.T) {
	missing := codesInSource(t)

	previous := ""
	for _, code := range helpcodes.Codes() {
		if code.Name <= previous || code.Meaning == "" || code.Remedy == "" {
			t.Errorf("the line of %s is incomplete, or not in alphabetical order", code.Name)
		}
		previous = code.Name

		// This fails if a renamed identifier no longer matches holdsCode, and would hide new codes too.
		if _, isFound := missing[code.Name]; !isFound {
			t.Errorf("code %s is not assigned to any identifier that matches holdsCode", code.Name)
		}
		delete(missing, code.Name)
	}

	for code, place := range missing {
		t.Errorf("%s: add %s to core/cli/helpcodes/codes.txt", place, code)
	}
}
