package reach

import (
	"fmt"
	"maps"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"fleet.example/fleet/core/fault"
)

func TestParseEnv(t *testing.T) {
	env := map[string]string{"A": "before", "Z": "z"}
	if err := parseEnv(strings.NewReader("# a comment\n\nA=1\r\n B =a=b\nC="), "f", env); err != nil {
		t.Fatal(err)
	}

	if want := map[string]string{"A": "1", "B": "a=b", "C": "", "Z": "z"}; !maps.Equal(env, want) {
		t.Errorf("env mismatch (-want +got):\n%s", cmp.Diff(want, env))
	}

	for _, text := range []string{"A=1\nsecret", "A=1\n=secret", "A=1\ndeclare -x B=1", "A=1\n$env:B=1"} {
		err := parseEnv(strings.NewReader(text), "f", env)
		if err == nil || err.Error() != "f: line 2 is not K=V" || fault.Of(err).ExitStatus != fault.Usage {
			t.Errorf(`%q: parseEnv: got %v, want an error, error "f: line 2 is not K=V" and exit fault.Usage`, text, err)
		}
	}
}

func TestEnvValueLosesOnlyItsOwnQuotes(t *testing.T) {
	for text, want := range map[string]string{
		`"s3cret"`: "s3cret", `'s3cret'`: "s3cret", `""`: "", `" a #b "  `: " a #b ", `'a$b\n"' # "why"`: `a$b\n"`, `"it's"	#`: "it's",
		`a$b#c`: `a$b#c`, `{"k": "v"}`: `{"k": "v"}`, `'"x" and "y"'`: `"x" and "y"`, `#fff`: "#fff", `5"`: `5"`, `C:\dir`: `C:\dir`,
		"'caf\xe9'": "caf\xe9",
	} {
		env := map[string]string{}
		if err := parseEnv(strings.NewReader("export A="+text+"\r\n"), "f", env); err != nil || env["A"] != want {
			t.Errorf("%s: got %q and %v, want %q", text, env["A"], err, want)
		}
	}
}

func TestAmbiguousEnvValueIsRefused(t *testing.T) {
	for _, text := range []string{
		"s3cret ", "s3cret\t", ` "s3cret"`, "s3cret # why", "s3cret\t#", `"s3cret$x"`, `"s3cret\n"`, `"s3cret\""`, `"s3cret\"`, "\"`s3cret`\"", `"s3cret"#x`,
		`"s3cret" and "y"`, `"s3cret`, `"`, "\"s3cret \\\n  b\"", "\"s3cret\nC=\"x\"",
	} {
		f := fault.Of(parseEnv(strings.NewReader("A=1\nB="+text), "f", map[string]string{}))
		if f == nil || f.ExitStatus != fault.Usage || !strings.HasPrefix(f.Msg, "f: line 2: ") || strings.Contains(f.Msg, "s3cret") {
			t.Errorf("%s: got %v, want a usage error that names the line but not the value", text, f)
		}

		env := map[string]string{}
		if err := parseEnv(strings.NewReader("B='"+text+"'"), "f", env); err != nil || env["B"] != text {
			t.Errorf("%s in single quotes, as the hint says: got %q and %v", text, env["B"], err)
		}
	}
}

func TestQuotedEnvValueSpansLines(t *testing.T) {
	env := map[string]string{}
	if err := parseEnv(strings.NewReader("A='one\r\n\r\n# two\nB=\"3\"' # why\nC=\"it's\n\"\nD=4"), "f", env); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(map[string]string{"A": "one\n\n# two\nB=\"3\"", "C": "it's\n", "D": "4"}, env); diff != "" {
		t.Errorf("env mismatch (-want +got):\n%s", diff)
	}

	for text, want := range map[string]string{
		"A='1\n2'\nsecret": "f: line 3 is not K=V",
		"A='1\n\x00'":      "f: line 1: the text is neither UTF-8 nor UTF-16; save the file as UTF-8",
		"A='1\nB=2":        "f: line 1: the closing quote is missing",
		`A='it'\''s'`:      "f: line 1: text after the closing quote is ambiguous",
		`A='it'"'"'s'`:     "f: line 1: text after the closing quote is ambiguous",
	} {
		if err := parseEnv(strings.NewReader(text), "f", env); fmt.Sprint(err) != want {
			t.Errorf("%q: got %v, want %s", text, err, want)
		}
	}
}

// FuzzEnv checks that parseEnv returns the same variables if they are written to a file and read
// again. Its errors must not contain the text of a line, because the values can be secret.
func FuzzEnv(f *testing.F) {
	for _, s := range []string{"", "A=1", "A=1\r\n#x\nB=", " A = b=c \n", "x", "=", "A=\xff\x00", "A=1\r\r\n", "\ufeffA=1", `A="'x'" #`, `A="\""`, "A='1\n2'"} {
		f.Add(s)
	}

	refusal := regexp.MustCompile(`^file: line \d+( is not K=V|: the text is neither UTF-8 nor UTF-16; save the file as UTF-8|` +
		`: (a backslash, \$ or . inside double quotes|a [a-z #]+ unquoted value|text after the closing quote) is ambiguous|` +
		`: the # after the closing [a-z ]+|: the closing quote is missing)$`)
	f.Fuzz(func(t *testing.T, text string) {
		env := map[string]string{}
		if err := parseEnv(strings.NewReader(text), "file", env); err != nil {
			if !refusal.MatchString(err.Error()) {
				t.Fatalf("error: got %v, want one of the known refusals", err)
			}
			return
		}

		var b strings.Builder
		for k, v := range env {
			if strings.Contains(v, "'") { // single quotes cannot hold it
				delete(env, k)
				continue
			}
			fmt.Fprintf(&b, "\n %s='%s'\r\n", k, v)
		}

		again := map[string]string{}
		if err := parseEnv(strings.NewReader(b.String()), "file", again); err != nil || !maps.Equal(env, again) {
			t.Fatalf("%q became %q: %v", env, again, err)
		}
	})
}
