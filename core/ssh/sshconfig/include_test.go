package sshconfig

import (
	"fmt"
	"strings"
	"testing"
)

func TestArgumentsAreSplitAsInSSH(t *testing.T) {
	for line, want := range map[string]string{
		`Include a`:          `["a"] true`,
		"\tInclude\t a  b\t": `["a" "b"] true`,
		`include=a`:          `["a"] true`,
		`Include = a`:        `["a"] true`,
		`INCLUDE "a b" c`:    `["a b" "c"] true`,
		`Include a # b`:      `["a"] true`,
		`Include a#b`:        `["a#b"] true`,
		`Include "a"b`:       `["ab"] true`,
		`Include ""`:         `[""] true`,
		`Include a\ b`:       `["a b"] true`,
		`Include 'a "b'`:     `["a \"b"] true`,
		`Include a\b\\`:      `["a\\b\\"] true`,
		"Include a\r":        `["a"] true`,
		`Include "a`:         `[] false`,
		`Includes a`:         `[] false`,
		`"Include" a`:        `[] false`,
		`=Include a`:         `[] false`,
		`Include`:            `[] false`,
	} {
		if words, ok := splitArguments(line, "include"); fmt.Sprintf("%q %v", words, ok) != want {
			t.Errorf("%s: %q %v, want %s", line, words, ok, want)
		}
	}
}

func TestProgramsOfCountsExec(t *testing.T) {
	for line, want := range map[string]string{
		`Match all`:       "0 <nil>",
		`Match host exec`: "0 <nil>",
		`Match host=a,b !exec "test a" exec=b user u`: "2 <nil>",
		`Match host a # exec b`:                       "0 <nil>",
		`Match exec`:                                  "1 <nil>",
		`Match final localnetwork 10.0.0.0/8`:         "0 Match localnetwork depends on the network",
		`Match moonphase full`:                        "0 the configuration has an unknown Match criterion",
	} {
		words, ok := splitArguments(line, "match")
		if n, err := countExecCriteria(words); !ok || fmt.Sprint(n, " ", err) != want {
			t.Errorf("%s: %v %v, want %s", line, n, err, want)
		}
	}
}

// fleet must notice a variable, an Include or a Match exec in a line, whatever text follows it.
func FuzzLine(f *testing.F) {
	for _, s := range []string{"Include a b", `Include "a b"`, "Match exec x",
		`"Match" exec x`, "=Include x", "# Include", "IdentityFile ${X}", `Ma"tch" all`, "User ~x"} {
		f.Add(s)
	}

	f.Fuzz(func(t *testing.T, s string) {
		s = strings.NewReplacer("\n", " ", "\x00", " ").Replace(s)
		read := func(line string) (string, int, error) {
			v, in := newCacheInputs([]string{"HOME=/nonexistent", "X=1"}), &configFile{}
			v.systemConfigDir, v.expander = "/nonexistent", &expander{lookupEnv: func(string) (string, bool) { return "", false }}
			err := v.hashLineDependencies(line, lineSource{isUserConfig: true}, in)
			return v.digest(), in.matchExecCount, err
		}

		empty, _, _ := read("")
		if _, programs, err := read("Match exec true " + s); programs == 0 && err == nil {
			t.Fatalf("%q hides the program of a Match", s)
		}

		if sum, _, err := read("User ${X}" + s); sum == empty && err == nil {
			t.Fatalf("%q hides a variable", s)
		}
		if sum, _, err := read("Include missing " + s); sum == empty && err == nil {
			t.Fatalf("%q hides an Include", s)
		}
		read(s)
	})
}
