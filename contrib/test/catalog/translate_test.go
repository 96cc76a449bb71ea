//go:build lint

package catalog

import (
	"fmt"
	"go/constant"
	"go/types"
	"regexp"
	"strings"
	"time"
)

var (
	// goIdentifier matches a word that may be an exported name, such as Name, wire.Machine or Machine.Name.
	goIdentifier = regexp.MustCompile(`\b(?:[a-z]+\.)?[A-Z]\w*(?:\.[A-Z]\w*)*\b`)
	mixedCaps    = regexp.MustCompile(`[a-z][A-Z]|[A-Z]{2}[a-z]{2}|\.[A-Z][a-z]`)
	// sourceReference matches what only a reader of the source can follow: a guarantee, or "see Name".
	sourceReference = regexp.MustCompile(` \(R\d+(, R\d+)*\)|(; see| See) (package \w+|([a-z]+\.)?[A-Z][\w.]*\w)\.$`)
	nilWord         = regexp.MustCompile(`\b[nN]il\b`)
	// properNouns look like Go identifiers.
	properNouns = regexp.MustCompile(`^(OpenSSH|[KMG]iB|PostgreSQL|SQLite|ProxyJump|ProxyCommand|HostKeyAlias|IdentityFile|OpenRC|GitHub|PagerDuty)$`)
)

// translate rewrites a comment about v for readers of JSON. It drops the leading "SUBJECT is", and replaces fields with
// their JSON names, constants with their values, and documents with their schemas. It also returns the Go names that remain.
func (d *describer) translate(comment string, v *types.Var) (text string, untranslated []string) {
	comment = sourceReference.ReplaceAllString(comment, "")
	comment = withoutSubject(comment, v.Name())

	noValue := "null"
	if d.fields[v.Origin()].omitted {
		noValue = "absent"
	}
	comment = nilWord.ReplaceAllString(comment, noValue)

	end := 0
	for _, at := range goIdentifier.FindAllStringIndex(comment, -1) {
		before, word := comment[:at[0]], comment[at[0]:at[1]]
		startsSentence := before == "" || strings.HasSuffix(before, ". ")
		isAcronym := strings.TrimSuffix(word, "s") == strings.ToUpper(strings.TrimSuffix(word, "s"))
		isQuoted := strings.Count(before, "`")%2 == 1 || strings.Count(before, `"`)%2 == 1
		if isQuoted || properNouns.MatchString(word) || (isAcronym && !startsSentence) {
			continue
		}

		replacement := d.jsonFor(word, v, startsSentence)
		if startsSentence && !mixedCaps.MatchString(word) && !startsWithVerb.MatchString(comment[at[1]:]) {
			replacement = "" // an ordinary word, as in "Version 2 has…"
		}

		switch {
		case replacement != "":
			text += comment[end:at[0]] + replacement
			end = at[1]
		case mixedCaps.MatchString(word):
			untranslated = append(untranslated, word)
		}
	}

	return sentence(text + comment[end:]), untranslated
}

// predicates rewrites what follows a field's name at the start of its comment.
var predicates = []struct {
	pattern *regexp.Regexp
	with    string
}{
	{regexp.MustCompile(`^(?:is|are|has|holds|lists|contains) (the|an?|what|how|when|one|each|all|up) `), "$1 "},
	{regexp.MustCompile(`^is (set|true|false|null|absent|empty|omitted)\b`), "$1"},
	{regexp.MustCompile(`^means that `), "true if "},
	{regexp.MustCompile(`^(names|counts|says|lists|describes) `), "$1 "},
}

// withoutSubject drops a field's name from the start of its comment, if the rest can stand alone.
func withoutSubject(comment, name string) string {
	rest, startsWithName := strings.CutPrefix(comment, name+" ")
	for _, predicate := range predicates {
		if startsWithName && predicate.pattern.MatchString(rest) {
			return predicate.pattern.ReplaceAllString(rest, predicate.with)
		}
	}
	return comment
}

// startsWithVerb matches what follows a field's name at the start of a sentence.
var startsWithVerb = regexp.MustCompile(`^(,| (and|are|can|may|must|then|[a-z]+s)\b)`)

// jsonFor returns what a reader of JSON calls a Go name in a comment about v, or "" if there is no such thing.
func (d *describer) jsonFor(name string, v *types.Var, startsSentence bool) string {
	if field := d.jsonField(d.fields[v.Origin()].siblings, name); field != "" {
		return field
	}
	if startsSentence && !mixedCaps.MatchString(name) {
		return ""
	}

	object, member := d.lookUp(v.Pkg(), name)
	switch object := object.(type) {
	case *types.Const:
		if object.Type().String() == "time.Duration" {
			nanoseconds, _ := constant.Int64Val(object.Val())
			return durationInWords(time.Duration(nanoseconds))
		}
		return object.Val().ExactString()
	case *types.TypeName:
		schemas := strings.Join(d.schemasOf(object.Type()), " or ")
		field := d.jsonField(object.Type(), member)
		switch {
		case member == "":
			return schemas
		case schemas != "" && field != "":
			return field + " of " + schemas
		case field != "" && d.fieldWithType(object.Type()) != "":
			return field + " of `" + d.fieldWithType(object.Type()) + "`"
		}
		return field
	}

	return d.jsonField(withoutPointer(v.Type()), name)
}

// fieldWithType returns the JSON name that all fields of a type have, or "" if they differ.
func (d *describer) fieldWithType(t types.Type) string {
	var names []string
	for v, field := range d.fields {
		hasTag := field.jsonName != v.Name() && field.jsonName != "-"
		if hasTag && withoutPointer(v.Type()) == t {
			names = append(names, field.jsonName)
		}
	}

	if names = sortedSet(names); len(names) != 1 {
		return ""
	}
	return names[0]
}

func durationInWords(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d > day && d%day == 0:
		return fmt.Sprintf("%d days", d/day)
	case d > time.Minute && d%time.Minute == 0:
		return fmt.Sprintf("%d minutes", d/time.Minute)
	}
	return fmt.Sprintf("%g s", d.Seconds())
}

// jsonField returns the JSON name of a type's field in backquotes, or "" if it has no such field.
func (d *describer) jsonField(t types.Type, name string) string {
	if s, isStruct := t.(*types.Struct); name == "" || (isStruct && s == nil) {
		return ""
	}

	object, _, _ := types.LookupFieldOrMethod(t, true, nil, name)
	v, ok := object.(*types.Var)
	if !ok || v.Embedded() || d.fields[v].jsonName == "-" || d.fields[v].jsonName == "" {
		return ""
	}
	return "`" + d.fields[v].jsonName + "`"
}

// lookUp resolves [PACKAGE.]NAME[.MEMBER]. The object is nil if there is none.
func (d *describer) lookUp(home *types.Package, path string) (object types.Object, member string) {
	candidates := []*types.Package{home}
	if first, rest, _ := strings.Cut(path, "."); d.packages[first] != nil {
		candidates, path = d.packages[first], rest
	}

	name, member, _ := strings.Cut(path, ".")
	for _, p := range candidates {
		if object := p.Scope().Lookup(name); object != nil {
			return object, member
		}
	}
	return nil, ""
}

// lookUpType returns the type PACKAGE.NAME, which must exist.
func (d *describer) lookUpType(path string) types.Type {
	object, _ := d.lookUp(nil, path)
	return object.Type()
}
