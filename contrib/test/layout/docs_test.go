//go:build lint

package layout

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// sourcePath finds the directories and Go files that a page names.
var sourcePath = regexp.MustCompile("`((?:core|agentd|planed|plugins|transports|cmd|contrib)/[a-z0-9/_-]+(?:\\.go)?)`")

func TestArchitecturePageNamesExistingPaths(t *testing.T) {
	named := sourcePath.FindAllStringSubmatch(readPage(t, manualDir+"/internals/architecture.md"), -1)
	if len(named) < 20 {
		t.Errorf("only %d paths were found", len(named))
	}
	for _, m := range named {
		if _, err := os.Stat(filepath.Join("../../..", m[1])); err != nil {
			t.Errorf("docs/internals/architecture.md names %s: %v", m[1], err)
		}
	}
}

var (
	link    = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	heading = regexp.MustCompile(`(?m)^#+ (.+)$`)
	anchor  = regexp.MustCompile(`<a (?:id|name)="([^"]+)"`)
	dropped = regexp.MustCompile(`[^\p{L}\p{N} _-]`)
)

// anchors returns the fragments that are valid in links to a page. GitHub makes them from the
// headings.
func anchors(page string) map[string]bool {
	names := map[string]bool{}
	for _, m := range heading.FindAllStringSubmatch(page, -1) {
		names[strings.ReplaceAll(dropped.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-")] = true
	}
	for _, m := range anchor.FindAllStringSubmatch(page, -1) {
		names[m[1]] = true
	}
	return names
}

// The paths of the manual, as seen from this package.
const (
	readmePage = "../../../README.md"
	manualDir  = "../../../docs"
	indexPage  = manualDir + "/README.md"
)

// manualPages returns the paths of all pages in docs and its subfolders.
func manualPages(t *testing.T) []string {
	t.Helper()
	var pages []string
	err := filepath.WalkDir(manualDir, func(path string, _ fs.DirEntry, err error) error {
		if filepath.Ext(path) == ".md" {
			pages = append(pages, path)
		}
		return err
	})
	if err != nil || len(pages) < 10 {
		t.Fatalf("finding manual pages: got pages %v, error %v; want at least 10", pages, err)
	}

	return pages
}

func readPage(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestIndexLinksEveryPage(t *testing.T) {
	linked := map[string]bool{indexPage: true}
	for _, m := range link.FindAllStringSubmatch(readPage(t, indexPage), -1) {
		linked[filepath.Join(manualDir, m[1])] = true
	}
	for _, page := range manualPages(t) {
		if !linked[page] {
			t.Errorf("%s has no link to %s", indexPage, page)
		}
	}
}

func TestDocsHaveNoBrokenLinks(t *testing.T) {
	n := 0
	for _, page := range append(manualPages(t), readmePage) {
		b, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}

		for _, m := range link.FindAllStringSubmatch(string(b), -1) {
			if strings.Contains(m[1], "://") {
				continue
			}

			n++
			file, name, _ := strings.Cut(m[1], "#")
			target := page
			if file != "" {
				target = filepath.Join(filepath.Dir(page), file)
			}

			to, err := os.ReadFile(target)
			if st, dir := os.Stat(target); dir == nil && st.IsDir() {
				err = nil
			}
			if err != nil {
				t.Errorf("%s links to %s: %v", page, m[1], err)
			} else if name != "" && !anchors(string(to))[name] {
				t.Errorf("%s links to %s, but the page has no such heading", page, m[1])
			}
		}
	}

	if n < 50 {
		t.Errorf("only %d links were found", n)
	}
}

// cited finds the numbers of rules in comments.
var cited = regexp.MustCompile(`\bR([0-9]{1,2})\b`)

func TestCitedRulesExist(t *testing.T) {
	b, err := os.ReadFile("../../../docs/internals/guarantees.md")
	if err != nil {
		t.Fatal(err)
	}

	known := anchors(string(b))
	n := 0
	for _, p := range ours(t) {
		for _, name := range p.GoFiles {
			code, err := os.ReadFile(filepath.Join(p.Dir, name))
			if err != nil {
				t.Fatal(err)
			}

			for line := range strings.SplitSeq(string(code), "\n") {
				_, comment, found := strings.Cut(line, "//")
				if !found {
					continue
				}
				for _, m := range cited.FindAllStringSubmatch(comment, -1) {
					if n++; !known["R"+m[1]] {
						t.Errorf("%s cites %s, which docs/internals/guarantees.md does not have", name, m[0])
					}
				}
			}
		}
	}

	if n < 50 {
		t.Errorf("only %d citations were found", n)
	}
}
