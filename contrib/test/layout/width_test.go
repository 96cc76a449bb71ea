//go:build lint

package layout

import (
	"go/scanner"
	"go/token"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

const (
	maxColumns = 160 // a tab counts as four
	// longLiteral is the length from which a string excuses its line. A message stays whole, so that a search finds it.
	longLiteral = 60
)

// wideLines returns the numbers of the lines that exceed maxColumns without a long string literal.
func wideLines(source string) (numbers []int) {
	file := token.NewFileSet().AddFile("", -1, len(source))
	var s scanner.Scanner
	s.Init(file, []byte(source), nil, 0)

	excused := map[int]bool{}
	for pos, kind, text := s.Scan(); kind != token.EOF; pos, kind, text = s.Scan() {
		if kind != token.STRING {
			continue
		}
		for i, part := range strings.Split(text, "\n") {
			if len(part) >= longLiteral {
				excused[file.Line(pos)+i] = true
			}
		}
	}

	for i, line := range strings.Split(source, "\n") {
		if utf8.RuneCountInString(line)+3*strings.Count(line, "\t") > maxColumns && !excused[i+1] {
			numbers = append(numbers, i+1)
		}
	}
	return numbers
}

func TestWideLinesAreFound(t *testing.T) {
	name := strings.Repeat("x", maxColumns)
	for _, c := range []struct {
		name, source string
		want         []int
	}{
		{"at the limit", name, nil},
		{"a tab counts as four", "\n\t" + name[3:], []int{2}},
		{"a comment", `// "` + name + `"`, []int{1}},
		{"a short string", name + `("a")`, []int{1}},
		{"a message", `f("` + name + `")`, nil},
		{"a script", "f(`\n" + name + "\n`, " + name + ")", []int{3}},
	} {
		if got := wideLines(c.source); !slices.Equal(got, c.want) {
			t.Errorf("%s: got the lines %v, want %v", c.name, got, c.want)
		}
	}
}

func TestLinesFit(t *testing.T) {
	files, err := exec.Command("git", "-C", "../../..", "ls-files", "*.go", ":!*.pb.go", ":!*_test.go").Output()
	if err != nil {
		t.Fatal(err)
	}

	for path := range strings.FieldsSeq(string(files)) {
		source, err := os.ReadFile("../../../" + path)
		if err != nil {
			t.Fatal(err)
		}
		for _, number := range wideLines(string(source)) {
			t.Errorf("%s:%d is over %d columns; break it at an argument, or name a condition", path, number, maxColumns)
		}
	}
}
