//go:build lint

package catalog

import (
	"cmp"
	"go/ast"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/tools/go/packages"

	"fleet.example/fleet/core/cli/helpcodes"
)

const schemaFieldDescription = "The name of the document's schema. It may be absent inside another document, and on a line of --jsonl."

// structField is a field of a struct in the source.
type structField struct {
	owner    string // the name of the struct's type, or "" if it has none
	siblings *types.Struct
	jsonName string
	omitted  bool // JSON omits the zero value
	comment  string
	position token.Position
}

// describer makes the descriptions of JSON fields from the comments in the source.
type describer struct {
	t         *testing.T
	fields    map[*types.Var]structField
	typeDocs  map[types.Type]string
	packages  map[string][]*types.Package // by name
	documents map[string][]types.Type
	values    *valueLists
	reported  map[string]bool
}

func newDescriber(t *testing.T, documents map[string][]types.Type) *describer {
	d := &describer{
		t:         t,
		fields:    map[*types.Var]structField{},
		typeDocs:  map[types.Type]string{},
		packages:  map[string][]*types.Package{},
		documents: documents,
		values:    findValueLists(t),
		reported:  map[string]bool{},
	}

	owners := map[ast.Expr]string{}
	inspect(t, func(p *packages.Package, n ast.Node) {
		switch n := n.(type) {
		case *ast.File:
			if !slices.Contains(d.packages[p.Name], p.Types) {
				d.packages[p.Name] = append(d.packages[p.Name], p.Types)
			}
		case *ast.GenDecl:
			for _, spec := range n.Specs {
				if spec, ok := spec.(*ast.TypeSpec); ok {
					owners[spec.Type] = spec.Name.Name
					d.typeDocs[p.TypesInfo.Defs[spec.Name].Type()] = oneLine(cmp.Or(spec.Doc, n.Doc))
				}
			}
		case *ast.StructType:
			d.addFields(p, n, owners[n])
		}
	})

	return d
}

func oneLine(comment *ast.CommentGroup) string {
	return strings.Join(strings.Fields(comment.Text()), " ")
}

// addFields records a struct's fields. One without a comment shares the last comment above it, if that names the field.
func (d *describer) addFields(p *packages.Package, node *ast.StructType, owner string) {
	siblings := p.TypesInfo.TypeOf(node).(*types.Struct)
	i, above := 0, ""
	for _, declared := range node.Fields.List {
		above = cmp.Or(oneLine(declared.Doc), above)
		for range max(1, len(declared.Names)) {
			field := siblings.Field(i)
			name, omitted := jsonTag(siblings, i)
			i++

			comment := strings.TrimSpace(oneLine(declared.Doc) + " " + sentence(oneLine(declared.Comment)))
			if comment == "" && slices.Contains(goIdentifier.FindAllString(above, -1), field.Name()) {
				comment = above
			}

			d.fields[field] = structField{
				owner:    owner,
				siblings: siblings,
				jsonName: cmp.Or(name, field.Name()),
				omitted:  omitted,
				comment:  comment,
				position: p.Fset.Position(field.Pos()),
			}
		}
	}
}

var (
	startsWithPlainWord = regexp.MustCompile(`^[a-z][a-z'-]*,? [^|]`)
	startsWithProgram   = regexp.MustCompile(`^(fleet|agentd|planed|depotd)\b`)
)

// sentence gives a text a capital letter and a full stop.
func sentence(text string) string {
	if text == "" {
		return ""
	}
	if startsWithPlainWord.MatchString(text) && !startsWithProgram.MatchString(text) {
		text = strings.ToUpper(text[:1]) + text[1:]
	}
	return strings.TrimSuffix(text, ".") + "."
}

// typeSubject matches the start of a type's comment, which a field's description omits.
var typeSubject = regexp.MustCompile(`^\w+ (is |holds |has )?`)

// explainsAbsence matches a comment that says when a field has no value.
var explainsAbsence = regexp.MustCompile(`(?i)\b(null|absent|omitted|(set|present) (only )?(if|when|while|for|after|once|by|with|in))\b`)

// annotate gives a field's shape its description and known values. It returns what the source still has to say.
func (d *describer) annotate(shape *helpcodes.JSONSchema, v *types.Var) (problems []string) {
	field := d.fields[v.Origin()]
	if field.jsonName == "schema" {
		shape.Description = schemaFieldDescription
		return nil
	}

	text, untranslated := d.translate(field.comment, v)
	if named, ok := withoutPointer(v.Type()).(*types.Named); ok && text == "" && shape.Format == "" && len(shape.Required) > 0 {
		summary, _, _ := strings.Cut(d.typeDocs[named], ". ")
		text, untranslated = d.translate(typeSubject.ReplaceAllString(summary, ""), v)
	}
	for _, name := range untranslated {
		problems = append(problems, "names "+name+", which is not in the JSON")
	}

	text += unitNote(field.jsonName, text)

	_, isPointer := v.Type().(*types.Pointer)
	switch {
	case text == "":
		problems = append(problems, "needs a comment, which becomes its description")
	case explainsAbsence.MatchString(text):
	case isPointer:
		problems = append(problems, "needs a comment that says when it is nil")
	default:
		text += absenceNote(shape, field.omitted)
	}
	shape.Description = text

	holder := cmp.Or(shape.Items, shape)
	holder.KnownValues = d.values.of(v, field)
	if holder.KnownValues == nil && needsKnownValues(holder, field) {
		problems = append(problems, "needs a list of its values: see valueLists")
	}

	if field.owner == "Result" && v.Name() == "JSONDocument" {
		shape.Documents = d.resultDocuments()
	}

	return problems
}

// unitNote names the unit that a field's name ends in, unless its description does.
func unitNote(name, description string) string {
	units := map[string]string{"s": "seconds", "ms": "milliseconds", "bytes": "bytes", "percent": "percent"}
	unit := units[name[strings.LastIndex(name, "_")+1:]]
	if description == "" || strings.Contains(strings.ToLower(description), unit) {
		return ""
	}
	return " In " + unit + "."
}

// absenceNote says what it means that a field which is not a pointer is absent or null.
func absenceNote(shape *helpcodes.JSONSchema, omitted bool) string {
	switch {
	case slices.Contains(shape.Types, "null"):
		return " Null means empty."
	case !omitted:
		return ""
	case shape.Format != "":
		return " Absent if there is no such time."
	case slices.Contains(shape.Types, "boolean"):
		return " Absent if false."
	case slices.Contains(shape.Types, "integer"), slices.Contains(shape.Types, "number"):
		return " Absent if 0."
	}
	return " Absent if empty."
}

func (d *describer) report(v *types.Var, problem string) {
	field := d.fields[v.Origin()]
	message := field.position.String() + ": " + field.owner + "." + v.Name() + " " + problem
	if !d.reported[message] {
		d.reported[message] = true
		d.t.Error(message)
	}
}

// schemasOf returns the names of the schemas that a type has.
func (d *describer) schemasOf(t types.Type) (names []string) {
	for name, list := range d.documents {
		if slices.Contains(list, t) {
			names = append(names, name)
		}
	}
	return sortedSet(names)
}

// resultDocuments returns the schemas of the values that the source stores in a field named JSONDocument.
func (d *describer) resultDocuments() (names []string) {
	for _, t := range d.values.documentTypes {
		names = append(names, d.schemasOf(t)...)
	}
	return sortedSet(names)
}

func sortedSet(lists ...[]string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(lists...))))
}
