package command

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/text/printable"
)

// scopedApp returns a program whose suggested commands need --plane, with the value A unless the user gives another.
func scopedApp(run func(context.Context, *Call) error) *App {
	var plane string
	app := &App{Name: "t", GlobalFlags: Flags{String(&plane, "plane", "A", ""), Bool(new(bool), "v", "")}}
	app.HintScope = &HintScope{
		Flags:           func(*Call) []TypedFlag { return []TypedFlag{{Name: "plane", Value: plane}} },
		IsExemptCommand: func(words []string) bool { return words[0] == "login" },
	}
	app.UnknownCommandHints = map[string]remedy.Step{"ls --all": remedy.Fix("to list everything").WithCommandLine("t ls")}
	for _, name := range []string{"ls", "login", "rename", "web"} {
		app.Commands = append(app.Commands, &Command{Name: name, Flags: JSONFlags(false), Run: run})
	}
	app.Commands = append(app.Commands, &Command{Name: "exec", MaxArgs: 1, RestMode: RestRequired, Run: run})
	return app
}

// printedBy returns all output of a command line of scopedApp.
func printedBy(line string, run func(*Call) error) string {
	var out strings.Builder
	app := scopedApp(func(_ context.Context, c *Call) error { return run(c) })
	app.Main(strings.Fields(line), IO{Stdout: &out, Stderr: &out, Getenv: func(string) string { return "" }})
	return out.String()
}

// withFlag replaces the @ that marks the place of the flag in these tests.
func withFlag(marked string) string { return strings.ReplaceAll(marked, "@", " --plane A") }

func scoped(text string) (result string) {
	printedBy("t ls", func(c *Call) error {
		result = c.Stdout.AddScopeFlags(text)
		return nil
	})
	return result
}

var scopeRows = []struct{ name, marked string }{
	{"sentences", "run t@ ls and t@ web, or t@ ls (t@ web); see: t@ ls."},
	{"chain", "t@ exec a -- x && t@ ls | t@ web\nt@ ls"},
	{"columns", "the t@ ls is slow  t@ web"},
	{"words after --", "t@ exec a -- t ls, and t web; or t@ ls"},
	{"words after -- and a conjunction", "t@ exec with -- t ls"},
	{"-- in a sentence", "put -- first, as in: t@ ls"},
	{"machine with the program's name", "t@ rename t web"},
	{"quoted word", `t@ exec a --dir 'it'\''s; t ls' -- true`},
	{"quotation", `no machine "a t ls \" t ls"`},
	{"quoted value", "A='b t ls' t@ ls"},
	{"apostrophes", "the plane's hint is t@ ls, not the agent's"},
	{"global flag first", "t@ -v ls"},
	{"flag is present", "t ls --plane B; t --plane=B ls; t exec a: --plane B"},
	{"flag of the remote command", "t@ exec a -- x --plane B"},
	{"flag of the next command", "t@ ls or t ls --plane B"},
	{"exempt", "t login, t -v login, t help ls"},
	{"usage", "usage: t ls\nt@ web"},
	{"no command", "t: t cannot start at ls; runuser -u t -- ls; t"},
}

func TestOnlySuggestedCommandsGetFlags(t *testing.T) {
	for _, row := range scopeRows {
		t.Run(row.name, func(t *testing.T) {
			if got, want := scoped(strings.ReplaceAll(row.marked, "@", "")), withFlag(row.marked); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}

func FuzzScopeOnlyAddsFlagsOnce(f *testing.F) {
	for _, row := range scopeRows {
		f.Add(strings.ReplaceAll(row.marked, "@", ""))
	}
	f.Fuzz(func(t *testing.T, text string) {
		got := scoped(text)
		if !strings.Contains(text, " --plane A") && strings.ReplaceAll(got, " --plane A", "") != text {
			t.Errorf("%q became %q", text, got)
		}
		if again := scoped(got); again != got {
			t.Errorf("%q became %q", got, again)
		}
	})
}

func TestWaysToPrintACommand(t *testing.T) {
	for _, row := range []struct {
		name, want string
		print      func(*Call)
	}{
		{"Printf", "t@ ls", func(c *Call) { c.Stdout.Printf("%s", "t ls") }},
		{"Notef", "t@ ls\n", func(c *Call) { c.Notef("t %s", "ls") }},
		{"Through", "t@ ls", func(c *Call) { c.Stdout.WithoutJSON().WithWriter(c.Stderr.Raw()).Printf("t ls") }},
		{"Verbatim", "t ls ' | t@ ls '", func(c *Call) { c.Stdout.Printf("%-7s| t ls '", printable.Verbatim("t ls '")) }},
		{"mark in an argument", printable.Line("\x00") + " t@ ls", func(c *Call) { c.Stdout.Printf("%s t ls", verbatimMark) }},
		{"error", "t ls; t@ ls", func(c *Call) { c.Stdout.Printf("%v; t ls", errors.New("t ls")) }},
		{"Paragraph", "a\n t@ ls", func(c *Call) { c.Stdout.Printf("%s", Paragraph{Text: "a\nt ls", Indent: " "}) }},
		{"verbatim Paragraph", "a\nt ls", func(c *Call) { c.Stdout.Printf("%s", Paragraph{Text: "a\nt ls", Verbatim: true}) }},
		{"table", "t ls\n", func(c *Call) { c.Stdout.Columns([][]string{{"t ls"}}) }},
		{"remote output", "t ls\n", func(c *Call) { io.WriteString(c.Stdout.ProgramOutputWriter(), "t ls\n") }},
	} {
		t.Run(row.name, func(t *testing.T) {
			got := printedBy("t ls", func(c *Call) error {
				row.print(c)
				return nil
			})
			if want := withFlag(row.want); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}

func TestHintsOfErrorsGetFlags(t *testing.T) {
	for _, row := range []struct{ line, want string }{
		{"t ls", "t: t ls\nhint: t --plane A web\n"},
		{"t ls --plane B --json", `"message":"t ls","hint":"t --plane B web"`},
		{"t exec a true", "hint: t --plane A exec a -- true\n"},
		{"t ls --all --plane B", "to list everything: t --plane B ls"}, // the flag follows the mistake
	} {
		t.Run(row.line, func(t *testing.T) {
			got := printedBy(row.line, func(*Call) error { return fault.Usagef("t ls").WithHint("t web") })
			if !strings.Contains(got, row.want) {
				t.Errorf("got %q, want %q in it", got, row.want)
			}
		})
	}
}

func TestOnlyHintsChangeInJSON(t *testing.T) {
	for _, marked := range []string{
		`{"n":1e999,"results":[{"error":{"message":"t ls","hint":"a \"b\" <c>\nt@ ls"}},null,[]]}`,
		"{\n  \"steps\": [\n    {\"text\": \"see t@ ls\", \"command\" : \"t@ web\"}\n  ]\n}\n",
		`{"labels":{"hint":"t ls"},"scripts":[{"text":"t ls"}],"command":"t ls"}`,
		`{"stdout":"{\"error\":{\"hint\":\"t ls\"}}"}`,
		`{"error":{"hint":"t ls"`,
	} {
		printedBy("t ls", func(c *Call) error {
			if got := string(c.Stdout.AddScopeFlagsToJSON([]byte(strings.ReplaceAll(marked, "@", "")))); got != withFlag(marked) {
				t.Errorf("got %s, want %s", got, withFlag(marked))
			}
			return nil
		})
	}
}
