//go:build lint

package catalog

import (
	"encoding/json"
	"fmt"
	"go/ast"
	"go/types"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/tools/go/packages"

	"fleet.example/fleet/contrib/test/golden"
	"fleet.example/fleet/core/cli/helpcodes"
)

var isSchema = regexp.MustCompile(`^fleet\.[a-z-]+/v[0-9]+$`)

// unlabelledDocuments has the schemas of the types that have no field "schema".
var unlabelledDocuments = map[string]string{"wire.OutputLine": "fleet.output-line/v1"}

// internalDocuments are files and messages that only fleet's own programs read. Their fields may lack descriptions.
var internalDocuments = []string{
	"backup-piece", "batch-record", "credential", "gate-file", "machine-certificate", "machine-secret", "material",
	"material-statement", "order-journal", "order-text", "plane-file", "plugins-lock", "service", "stop-text",
}

// documentsInSource returns each schema of the source code with its types: the structs that get its name, and those that
// extend such a struct.
func documentsInSource(t *testing.T) map[string][]types.Type {
	found := map[string][]types.Type{}
	var structs []types.Type
	inspect(t, func(p *packages.Package, n ast.Node) {
		add := func(value ast.Expr, holder ast.Expr) {
			if name := constantText(p, value); isSchema.MatchString(name) {
				found[name] = append(found[name], withoutPointer(p.TypesInfo.TypeOf(holder)))
			}
		}

		switch n := n.(type) {
		case *ast.BasicLit:
			if name := constantText(p, n); isSchema.MatchString(name) && found[name] == nil {
				found[name] = []types.Type{}
			}
		case *ast.CompositeLit:
			eachBinding(p, n, func(_ string, value ast.Expr) { add(value, n) })
		case *ast.AssignStmt:
			for i, value := range n.Rhs {
				if field, ok := n.Lhs[i].(*ast.SelectorExpr); ok {
					add(value, field.X)
				}
			}
		case *ast.TypeSpec:
			if strings.HasPrefix(p.PkgPath+"/", module+"core/cli/") || strings.HasPrefix(p.PkgPath, module+"core/remote/") ||
				strings.HasPrefix(p.PkgPath, module+"core/invocation/") || p.Name == "cli" {
				structs = append(structs, p.TypesInfo.Defs[n.Name].Type())
			}
			if name := unlabelledDocuments[p.Name+"."+n.Name.Name]; name != "" {
				found[name] = append(found[name], p.TypesInfo.Defs[n.Name].Type())
			}
		}
	})

	for name, list := range found {
		for _, s := range structs {
			if slices.Contains(list, extendedBy(s)) {
				list = append(list, s)
			}
		}
		slices.SortFunc(list, func(a, b types.Type) int { return strings.Compare(a.String(), b.String()) })
		found[name] = slices.Compact(list)
	}

	return found
}

func withoutPointer(t types.Type) types.Type {
	if pointer, ok := t.(*types.Pointer); ok {
		return pointer.Elem()
	}
	return t
}

// extendedBy returns the type that a struct embeds first, if it ends with a JSON field. Otherwise it returns nil.
func extendedBy(t types.Type) types.Type {
	s, ok := t.Underlying().(*types.Struct)
	if !ok || s.NumFields() < 2 || !s.Field(0).Embedded() || !strings.Contains(s.Tag(s.NumFields()-1), "json:") {
		return nil
	}
	return withoutPointer(s.Field(0).Type())
}

func TestEverySchemaIsInTheTable(t *testing.T) {
	missing := documentsInSource(t)
	for _, schema := range helpcodes.Schemas() {
		delete(missing, schema.Name)
	}
	for name := range missing {
		t.Errorf("add %s to core/cli/helpcodes/schemas.txt", name)
	}
}

func TestShapesMatchGoTypes(t *testing.T) {
	documents := documentsInSource(t)
	s := &shaper{t: t, describer: newDescriber(t, documents)}
	for _, schema := range helpcodes.Schemas() {
		if schema.HasMachineRef {
			s.aboutMachine = append(s.aboutMachine, documents[schema.Name]...)
		}
	}

	var lines []string
	for _, schema := range helpcodes.Schemas() {
		shortName, _, _ := strings.Cut(strings.TrimPrefix(schema.Name, "fleet."), "/")
		s.isPrinted = !slices.Contains(internalDocuments, shortName)

		var shape *helpcodes.JSONSchema
		for _, document := range documents[schema.Name] {
			shape = union(shape, s.of(document, true))
		}

		if shape == nil {
			t.Errorf("no type gets the schema %s", schema.Name)
			continue
		}

		if shape.Properties == nil { // the document is a map
			shape.Properties = map[string]*helpcodes.JSONSchema{}
		}

		if !slices.Contains(slices.Collect(maps.Values(unlabelledDocuments)), schema.Name) {
			// quicktype rejects a constant that has a list of types.
			shape.Properties["schema"] = &helpcodes.JSONSchema{Const: schema.Name, Description: schemaFieldDescription}
		}
		shape.Required = slices.DeleteFunc(shape.Required, func(name string) bool { return name == "schema" }) // the items of a list lack it
		text, err := json.Marshal(shape)
		if err != nil {
			t.Fatal(err)
		}
		lines = append(lines, fmt.Sprintf("%q: %s", schema.Name, text))
	}

	const file = root + "/core/cli/helpcodes/shapes.json"
	want := "{\n" + strings.Join(lines, ",\n") + "\n}\n"
	golden.File(t, file, want)
}
