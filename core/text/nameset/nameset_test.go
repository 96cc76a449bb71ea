package nameset

import (
	"slices"
	"strings"
	"testing"
)

func TestNamesSortNaturally(t *testing.T) {
	want := strings.Fields("db web web-01 web-1 web-1a web-2 web-2-9 web-2-10 web-10 web-99999999999999999999 web-a web1")
	for i, a := range want {
		for j, b := range want {
			if got := CompareNatural(a, b); (got < 0) != (i < j) || (got == 0) != (i == j) {
				t.Errorf("CompareNatural(%q, %q) is %d", a, b, got)
			}
		}
	}
}

func TestFold(t *testing.T) {
	for names, want := range map[string]string{
		"web-5 web-2 web-1 web-3":  "web-[1-3,5]",
		"db web-1":                 "db,web-1",
		"web web1 web2":            "web,web[1-2]",
		"n09 n10 n11 n9":           "n[09,9-11]",
		"k1.lan k2.lan k2.example": "k[1-2].lan,k2.example",
	} {
		if got := Summarize(strings.Fields(names), 10); got != want {
			t.Errorf("%s: got %s, want %s", names, got, want)
		}
	}

	if got := Summarize([]string{"a", "b", "c"}, 2); got != "a,b and more (3 in all)" {
		t.Errorf("got %s", got)
	}
}

func TestExpand(t *testing.T) {
	for word, want := range map[string]string{
		"web-[1-3,5]":   "web-1 web-2 web-3 web-5",
		"web[08:11]":    "web08 web09 web10 web11",
		"r[1-2][a:b],x": "r1a r1b r2a r2b x",
		"web-[1,2]*":    "web-1* web-2*",
	} {
		if got, err := Expand(word); err != nil || strings.Join(got, " ") != want {
			t.Errorf("%s: got %q, %v", word, got, err)
		}
	}

	for _, word := range []string{"web[", "web]", "web[]", "web[3-1]", "web[1-]", "web[x1]", "n[0-999999999]", "[1-999][1-999]"} {
		if got, err := Expand(word); err == nil {
			t.Errorf("%s gives %d names", word, len(got))
		}
	}
}

func FuzzExpandReadsWhatFoldWrites(f *testing.F) {
	f.Add("n[08-12],n[8-12].x,a,1,01,0")
	f.Fuzz(func(t *testing.T, word string) {
		names, err := Expand(word)
		if err != nil {
			return
		}
		again, err := Expand(strings.Join(FoldIntoRanges(names), ","))
		sorted := func(s []string) []string { return slices.Compact(slices.Sorted(slices.Values(s))) }
		if err == nil && !slices.Equal(sorted(names), sorted(again)) {
			t.Errorf("%q became %q", names, again)
		}
	})
}
