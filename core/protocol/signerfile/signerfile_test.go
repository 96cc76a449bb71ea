package signerfile

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/wire"
)

const key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"

func TestOptionsNarrowKey(t *testing.T) { // R37
	for options, want := range map[string]string{
		``:                                     "orders, plane",
		`pty`:                                  "orders, plane",
		`orders-only`:                          "orders",
		`command="backup --all"`:               "only backup --all",
		`COMMAND="echo \"a, b\"",command="id"`: "only echo 'a, b'; id",
		`command="df | head"`:                  "only sh -c 'df | head'",
		`expiry-time="20270102Z"`:              "orders, until " + wire.TimeOrNil(time.Date(2027, 1, 2, 0, 0, 0, 0, time.UTC)).DisplayLocal(),
		`expiry-time="202701020304Z",expiry-time="20280101Z",command="id"`: "only id, until " +
			wire.TimeOrNil(time.Date(2027, 1, 2, 3, 4, 0, 0, time.UTC)).DisplayLocal(),
	} {
		keys, warnings, err := ParseStrict([]byte(options + " " + key + " ci\n"))
		if err != nil || len(warnings) > 0 || DescribeRightsAndScope(keys[0]) != want || keys[0].Comment != "ci" {
			t.Errorf("%s: ParseStrict: got keys %+v, warnings %q, error %v; want the described key with comment ci and no warnings", options, keys, warnings, err)
		}
	}
}

func TestLimitThatCannotBeReadRefusesList(t *testing.T) {
	for _, options := range []string{`command=""`, `command=id`, `command`,
		`command="echo 'a"`, `expiry-time="soon"`, `expiry-time="00010101Z"`, `script="abc x"`} {
		if keys, _, err := ParseStrict([]byte(options + " " + key)); err == nil {
			t.Errorf("%s: ParseStrict: got %+v, want an error", options, keys)
		}
	}
	if keys, _, err := ParseStrict([]byte(`command="id" ` + key + "\n" + key)); err == nil {
		t.Errorf("one key with two rights: %+v", keys)
	}
}

func TestIgnoredOptionsCauseWarning(t *testing.T) {
	_, warnings, err := ParseStrict([]byte("# team\n" + `from="10.0.0.1",verify-required ` + key))
	if err != nil || len(warnings) != 1 || !strings.Contains(warnings[0], `line 2: machines ignore "from", "verify-required"`) {
		t.Errorf("ParseStrict: got warnings %v, error %v; want one warning that names the ignored options on line 2", warnings, err)
	}
}

func TestParseCommand(t *testing.T) {
	for text, want := range map[string][]string{
		`  a  'b c' "d \" \e" f\ g '' `: {"a", "b c", `d " \e`, "f g", ""},
		`dd if=x '$HOME' a~`:            {"dd", "if=x", "$HOME", "a~"},
		`echo "$HOME"`:                  {"sh", "-c", `echo "$HOME"`},
		`~/backup`:                      {"sh", "-c", `~/backup`},
		`A=1 env`:                       {"sh", "-c", `A=1 env`},
	} {
		if got, err := ParseCommand(text); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: ParseCommand: got %q, error %v; want %v and no error", text, got, err, want)
		}
	}
}

// A list must keep its rights when it is stored, and a reader that ignores options must refuse a narrowed key.
func FuzzFormat(f *testing.F) {
	for _, options := range []string{``, `orders-only`, `from="a"`, `command="a '\\"' b\\\\ c"`, `command="a | b",expiry-time="20270102"`,
		`command="echo ` + key + `"`, `script="` + strings.Repeat("ab", 32) + ` run.sh"`} {
		f.Add(options + " " + key + " a comment\r\n")
	}

	f.Fuzz(func(t *testing.T, text string) {
		keys, _, err := Parse([]byte(text))
		if err != nil {
			return
		}

		for _, s := range keys {
			line := Format([]wire.Signer{s})
			again, _, err := Parse(line)
			if err != nil || len(again) != 1 || again[0].PublicKey != s.PublicKey || !reflect.DeepEqual(again[0].Limits, s.Limits) || again[0].Kind() != s.Kind() {
				t.Errorf("%q becomes %q: %+v, %v", text, line, again, err)
			}
			_, _, _, _, err = ssh.ParseAuthorizedKey(line)
			if (err == nil) != (s.Kind() == wire.SignerFull) {
				t.Errorf("an older agent reads %q with the error %v", line, err)
			}
		}
	})
}

func TestLikelyMistakeRefusesListButStoredListOpens(t *testing.T) { // R37
	for text, cause := range map[string]string{
		key + " one@laptop" + key + " two@laptop": "more than one key",
		key + " " + key:                     "more than one key",
		`comand="uptime" ` + key:            `unknown sshd option "comand"`,
		`restrict,expiry="20270101" ` + key: `unknown sshd option "expiry"`,
	} {
		if keys, _, err := ParseStrict([]byte(text)); err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("%s: got %+v and %v", text, keys, err)
		}
		if keys, _, err := Parse([]byte(text)); err != nil || len(keys) != 1 {
			t.Errorf("%s, as a stored list: got %+v and %v", text, keys, err)
		}
	}
}

func TestUnsupportedKeyTypeIsNamed(t *testing.T) {
	const foreign = "ssh-mldsa44 AAAAC3NzaC1tbGRzYTQ0AAAAAA== kim"
	for line, want := range map[string]string{
		foreign:                  `key type "ssh-mldsa44"`,
		"orders-only " + foreign: `key type "ssh-mldsa44"`,
		key[:len(key)-8]:         "is not a public key",
	} {
		if _, _, err := ParseStrict([]byte(line)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", line, err, want)
		}
	}
}
