package wire

import "testing"

func TestExcludesMatchAsInRsync(t *testing.T) {
	for _, tc := range []struct {
		pattern, name string
		isDir, want   bool
	}{
		{"cache", "data/a/cache", false, true},
		{"cache", "data/old-cache", true, false},
		{"*.tmp", "data/a/.b.tmp", false, true},
		{"cache/", "data/cache", false, false},
		{"cache/", "data/cache", true, true},
		{"a/*.log", "data/a/x.log", false, true},
		{"a/*.log", "data/a/b/x.log", false, false},
		{"/data/a", "data/a", true, true},
		{"/a", "data/a", true, false},
	} {
		if got := (Excludes{tc.pattern}).Match(tc.name, tc.isDir); got != tc.want {
			t.Errorf("%+v: got %v", tc, got)
		}
	}
	for _, pattern := range []string{"", "/", "a/**", "[!a]", `a\*`} {
		if (Excludes{pattern}).Check() == nil {
			t.Errorf("%q is accepted", pattern)
		}
	}
}

func FuzzExcludes(f *testing.F) {
	f.Add("/a/*/", "a/b")
	f.Fuzz(func(t *testing.T, pattern, name string) { Excludes{pattern}.Match(name, true) })
}
