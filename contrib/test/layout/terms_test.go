package layout

import (
	"regexp"
	"strings"
	"testing"
)

// basicGuides take a team through its usual tasks. Each has the heading at which its rare cases begin, if any.
var basicGuides = map[string]string{
	"start": "", "image": "", "team": "", "access": "", "releases": "", "orders": "", "status": "", "backup": "",
	"upgrading": "## Older versions",
}

var (
	referenceTerm = regexp.MustCompile(`(?i)\b(pins?|address(es)?|tokens?|lists?|forks?|entry|entries|signers?)\b`)
	codeOrTarget  = regexp.MustCompile("(?s)```.*?```|`[^`]*`|\\]\\([^)]*\\)")
	glossaryTerm  = regexp.MustCompile(`(?m)^\| ([a-z][^|]*) \|`)
)

func TestBasicGuidesAvoidTermsOfReference(t *testing.T) {
	for name, rareCases := range basicGuides {
		page := readPage(t, manualDir+"/guides/"+name+".md")
		if rareCases != "" {
			page, _, _ = strings.Cut(page, rareCases)
		}
		for line := range strings.Lines(codeOrTarget.ReplaceAllString(page, "")) {
			if term := referenceTerm.FindString(line); term != "" {
				t.Errorf("guides/%s.md uses the term %q: %s", name, term, line)
			}
		}
	}
}

func TestGlossaryDefinesEachTermOnce(t *testing.T) {
	defined := map[string]bool{}
	for _, row := range glossaryTerm.FindAllStringSubmatch(readPage(t, manualDir+"/reference/glossary.md"), -1) {
		if defined[row[1]] {
			t.Errorf("the glossary defines %q twice", row[1])
		}
		defined[row[1]] = true
	}
	for term := range strings.FieldsSeq("pin address token list fork") {
		if !defined[term] {
			t.Errorf("the glossary lacks %q", term)
		}
	}
}

func TestGlossaryBeginsWithTenTerms(t *testing.T) {
	first, _, _ := strings.Cut(readPage(t, manualDir+"/reference/glossary.md"), "\n## Machines")
	var terms []string
	for _, row := range glossaryTerm.FindAllStringSubmatch(first, -1) {
		terms = append(terms, row[1])
	}
	if got, want := strings.Join(terms, ", "), "plane, depot, machine, label, team, order, release, image, health check, invitation"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
