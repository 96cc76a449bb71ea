package scriptfile

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
)

func TestSuggestScriptFlag(t *testing.T) {
	home := t.TempDir()
	for name, content := range map[string]string{"a.sh": "true", "b.py": "#!/usr/bin/python3", "plain.py": "pass", "notes": "text"} {
		if err := os.WriteFile(filepath.Join(home, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	exitNotFound := &command.SilentExit{Status: 127}
	for _, x := range []struct {
		line   string
		result error
		hint   string // "" for none
	}{
		{"-- ./a.sh", exitNotFound, "t exec pi --script ./a.sh\n"},
		{"-- sh a.sh v1", &command.SilentExit{Status: 2}, "t exec pi --script a.sh -- v1\n"},
		{"-- /usr/bin/python3 b.py", &command.SilentExit{Status: fault.Partial}, "t exec pi --script b.py\n"},
		{"-- " + home + "/a.sh", exitNotFound, "/a.sh\n"},
		{"-- ./a.sh", nil, ""},
		{"-- ./a.sh", &command.SilentExit{Status: 1}, ""},
		{"-- ./a.sh", fault.Usagef("bad flag"), ""},
		{"-- ./missing.sh", exitNotFound, ""},
		{"-- python3 plain.py", exitNotFound, ""}, // --script would run it with sh
		{"-- notes", exitNotFound, ""},
		{"-- cat a.sh", exitNotFound, ""},
		{"--script b.py -- a.sh", exitNotFound, ""},
	} {
		app := &command.App{Name: "t", Commands: []*command.Command{{
			Name: "exec", MaxArgs: 1, RestMode: command.RestRequired, Flags: command.Flags{command.String(new(string), "script", "", "")},
			Run: func(_ context.Context, c *command.Call) error { return SuggestScriptFlag(c, x.result) },
		}}}
		var out bytes.Buffer
		getenv := func(name string) string { return map[string]string{"HOME": home}[name] }
		app.Main(strings.Fields("t exec pi "+x.line), command.IO{Stdout: &out, Stderr: &out, Getenv: getenv, Dir: home})
		if got := out.String(); strings.Contains(got, "--script") != (x.hint != "") || !strings.HasSuffix(got, x.hint) {
			t.Errorf("%s with the result %v: got %q, want the hint %q", x.line, x.result, got, x.hint)
		}
	}
}
