package logfile

import "testing"

func TestWithoutPathsKeepsEverythingElse(t *testing.T) { // R39
	for in, want := range map[string]string{
		`error="open /home/Dana Doe/a:b: permission denied" n=1`: `error="open [path]: permission denied" n=1`,
		`error="rename /a/b /c/d: no space"`:                     `error="rename [path]: no space"`,
		`error="fork/exec /a/\"b\"" n=1`:                         `error="fork/exec [path]" n=1`,
		"dir=/srv/x\nnext line\n":                                "dir=[path]\nnext line\n",
		"url=https://plane.example/v1 os=linux/amd64":            "url=https://plane.example/v1 os=linux/amd64",
	} {
		if got := string(RedactPaths([]byte(in))); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
