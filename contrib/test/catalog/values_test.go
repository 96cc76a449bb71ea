//go:build lint

package catalog

import (
	"go/ast"
	"go/constant"
	"go/types"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/tools/go/packages"

	"fleet.example/fleet/contrib/test/knownvalues"
	"fleet.example/fleet/core/cli/helpcodes"
)

// valueLists finds the known values of a field. It combines:
//
//   - the list in package knownvalues, which the OpenAPI description has too
//   - the constants under a comment "Values of TYPE.FIELD", and those of the field's own type
//   - the quoted words after "one of" in the field's comment, or a list like "a | b | c"
//   - all of fleet's codes, if the comment refers to fleet help code
//   - the values of another field, if the comment has "as in TYPE.FIELD"
type valueLists struct {
	byField       map[string][]string // by "PACKAGE.TYPE.FIELD", with Go names
	byType        map[types.Type][]string
	documentTypes []types.Type // of the values of fields named JSONDocument
}

var (
	valuesHeading = regexp.MustCompile(`(?i)\bvalues of ((?:(?:, |,? and (?:of )?)?\w+\.[A-Z]\w*)+)`)
	qualifiedName = regexp.MustCompile(`\w+\.[A-Z]\w*`)
	oneOf         = regexp.MustCompile(`(?i)\bone of:? (".*?)(\. |$)`)
	alternatives  = regexp.MustCompile(`[a-z_-]+( \| [a-z_-]+)+`)
	quotedWord    = regexp.MustCompile(`"([\w.-]*)"`)
	sameValuesAs  = regexp.MustCompile(`(?i)\bas in (?:([a-z]+)\.)?(\w+\.\w+)`)
	namesState    = regexp.MustCompile(`(^|_)(state|status|kind|code|presence|severity|role|stream|phase|outcome|mode|action)$`)
)

func findValueLists(t *testing.T) *valueLists {
	lists := &valueLists{byField: map[string][]string{}, byType: map[types.Type][]string{}}
	inspect(t, func(p *packages.Package, n ast.Node) {
		switch n := n.(type) {
		case *ast.GenDecl:
			lists.addConstants(p, n)
		case *ast.KeyValueExpr:
			if lastName(n.Key) == "JSONDocument" {
				lists.documentTypes = append(lists.documentTypes, withoutPointer(p.TypesInfo.TypeOf(n.Value)))
			}
		case *ast.AssignStmt:
			if lastName(n.Lhs[0]) == "JSONDocument" {
				lists.documentTypes = append(lists.documentTypes, withoutPointer(p.TypesInfo.TypeOf(n.Rhs[0])))
			}
		case *ast.TypeSpec:
			lists.addSharedLists(p, n)
		}
	})

	return lists
}

func (l *valueLists) addConstants(p *packages.Package, decl *ast.GenDecl) {
	var fields []string
	if heading := valuesHeading.FindStringSubmatch(oneLine(decl.Doc)); heading != nil {
		fields = qualifiedName.FindAllString(heading[1], -1)
	}

	for _, spec := range decl.Specs {
		spec, ok := spec.(*ast.ValueSpec)
		if !ok {
			return
		}

		c, ok := p.TypesInfo.Defs[spec.Names[0]].(*types.Const)
		if !ok || c.Val().Kind() != constant.String {
			continue
		}

		value := constant.StringVal(c.Val())
		if _, hasOwnType := c.Type().(*types.Named); hasOwnType {
			l.byType[c.Type()] = append(l.byType[c.Type()], value)
		}
		for _, field := range fields {
			l.byField[p.Name+"."+field] = append(l.byField[p.Name+"."+field], value)
		}
	}
}

// addSharedLists adds what package knownvalues has for the fields of a type.
func (l *valueLists) addSharedLists(p *packages.Package, spec *ast.TypeSpec) {
	fields, ok := p.TypesInfo.TypeOf(spec.Type).(*types.Struct)
	if !ok || p.Name != "wire" {
		return
	}

	for i := range fields.NumFields() {
		name, _ := jsonTag(fields, i)
		key := "wire." + spec.Name.Name + "." + fields.Field(i).Name()
		l.byField[key] = append(l.byField[key], knownvalues.Of(spec.Name.Name+"."+name)...)
	}
}

// of returns the known values of a field, or of its items, sorted. It returns nil if there are none.
func (l *valueLists) of(v *types.Var, field structField) []string {
	t := v.Type()
	if list, ok := t.(*types.Slice); ok {
		t = list.Elem()
	}
	values := slices.Concat(l.byField[v.Pkg().Name()+"."+field.owner+"."+v.Name()], l.byType[t])

	if listed := oneOf.FindStringSubmatch(field.comment); listed != nil {
		for _, word := range quotedWord.FindAllStringSubmatch(listed[1], -1) {
			values = append(values, word[1])
		}
	}

	if listed := alternatives.FindString(field.comment); listed != "" {
		values = append(values, strings.Split(listed, " | ")...)
	}

	if strings.Contains(field.comment, "fleet help code") {
		for _, code := range helpcodes.Codes() {
			values = append(values, code.Name)
		}
	}

	for _, other := range sameValuesAs.FindAllStringSubmatch(field.comment, -1) {
		home := other[1]
		if home == "" {
			home = v.Pkg().Name()
		}
		values = append(values, l.byField[home+"."+other[2]]...)
	}

	return sortedSet(values)
}

// needsKnownValues reports whether a field's name suggests a fixed set of values. A comment with "free-form" denies that.
func needsKnownValues(shape *helpcodes.JSONSchema, field structField) bool {
	isFreeForm := strings.Contains(strings.ToLower(field.comment), "free-form")
	return slices.Contains(shape.Types, "string") && namesState.MatchString(field.jsonName) && !isFreeForm
}
