//go:build integration

package released

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/golden"
	"fleet.example/fleet/contrib/test/programs"
)

// page has the subcommands and the flags that the help of a command lists.
type page struct{ Commands, Flags []string }

func parse(text string) (p page) {
	section := ""
	for line := range strings.Lines(text) {
		line = strings.TrimRight(line, "\n")
		if line != "" && line[0] != ' ' {
			section = line
			continue
		}

		entry, indented := strings.CutPrefix(line, "  ")
		if !indented || entry == "" || entry[0] == ' ' || strings.HasPrefix(section, "Topics") || section == "Examples:" {
			continue
		}

		for i, word := range strings.Fields(entry) {
			word = strings.TrimSuffix(word, ",")
			if strings.HasPrefix(word, "-") && (i == 0 || strings.HasPrefix(entry, "-") && i == 1) {
				p.Flags = append(p.Flags, word)
			} else if i == 0 && strings.HasSuffix(section, ":") && !strings.HasPrefix(section, "Usage") && !strings.HasPrefix(section, "Flags") {
				p.Commands = append(p.Commands, word)
			}
		}
	}

	return p
}

// crawl reads the help of all commands of a program.
func crawl(t *testing.T, program string) map[string]page {
	t.Helper()
	pages := map[string]page{}
	help := func(words ...string) ([]byte, error) {
		cmd := exec.Command(program, append([]string{"help"}, words...)...)
		cmd.Env = []string{"HOME=" + t.TempDir(), "PATH="} // the help lists the programs fleet-NAME on PATH
		return cmd.Output()
	}

	var visit func(words []string)
	visit = func(words []string) {
		out, err := help(words...)
		if err != nil {
			return // there is no such help page: for some commands, only the released fleet-host has one
		}

		if len(words) == 0 {
			all, err := help("all") // a program with this page lists only its common commands on the first one
			if err == nil {
				out = all
			}
		}

		p := parse(string(out))
		if strings.Contains(string(out), "more: fleet help selectors") { // that topic ends with the other flags of selectors
			topic, _ := help("selectors")
			p.Flags = append(p.Flags, parse(string(topic[bytes.LastIndex(topic, []byte("\n\n")):])).Flags...)
		}

		pages[strings.Join(words, " ")] = p
		if len(words) < 3 {
			for _, name := range p.Commands {
				visit(append(slices.Clone(words), name))
			}
		}
	}

	visit(nil)
	return pages
}

// current returns the directory with the programs of this checkout.
func current(t *testing.T) string {
	t.Helper()
	dir, err := programs.Made()
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// surface is what scripts can use of one version's programs.
type surface struct {
	Pages  map[string]map[string]page // by program and command
	Fields []string                   // SCHEMA.PATH TYPE
}

func surfaceOf(t *testing.T, bin, agentd string) surface {
	t.Helper()
	s := surface{Pages: map[string]map[string]page{"agentd": crawl(t, agentd)}}
	for _, name := range []string{"fleet", "fleet-host", "planed", "depotd"} {
		if _, err := os.Stat(filepath.Join(bin, name)); err == nil { // the first releases have no depotd
			s.Pages[name] = crawl(t, filepath.Join(bin, name))
		}
	}

	index, _ := exec.Command(filepath.Join(bin, "fleet"), "help", "schema").Output()
	for _, entry := range regexp.MustCompile(`(?m)^  (fleet\.\S+/v\d+) `).FindAllSubmatch(index, -1) {
		name := string(entry[1])
		out, err := exec.Command(filepath.Join(bin, "fleet"), "help", "schema", name).Output()
		var schema jsonSchema
		if err != nil || json.Unmarshal(out, &schema) != nil {
			continue // older releases only list their schemas
		}
		s.Fields = append(s.Fields, schema.fields(name)...)
	}

	slices.Sort(s.Fields)
	return s
}

type jsonSchema struct {
	Type                        json.RawMessage // a name, or a list of names
	Properties                  map[string]*jsonSchema
	Items, AdditionalProperties *jsonSchema
}

func (s *jsonSchema) fields(path string) []string {
	if s == nil {
		return nil
	}

	var all []string
	for _, kind := range regexp.MustCompile(`[a-z]+`).FindAllString(string(s.Type), -1) {
		if kind != "null" { // a field that stops being null breaks no reader
			all = append(all, path+" "+kind)
		}
	}

	for name, property := range s.Properties {
		all = append(all, property.fields(path+"."+name)...)
	}

	return slices.Concat(all, s.Items.fields(path+"[]"), s.AdditionalProperties.fields(path+".*"))
}

// recordedSurface reads the release's fixture. With -update, the release's own programs write it first.
func recordedSurface(t *testing.T, release Release) (s surface) {
	t.Helper()
	file := filepath.Join("testdata", release.Name()+".json.gz")
	if golden.Updating() {
		old := release.Need(t)
		var packed bytes.Buffer
		zip := gzip.NewWriter(&packed)
		err := json.NewEncoder(zip).Encode(surfaceOf(t, old.Bin, old.Agentd()))
		if err := errors.Join(err, zip.Close(), os.WriteFile(file, packed.Bytes(), 0o644)); err != nil {
			t.Fatal(err)
		}
	}

	packed, err := os.ReadFile(file)
	if err != nil {
		t.Fatalf("%v; a new release needs a run with -update", err)
	}

	zip, err := gzip.NewReader(bytes.NewReader(packed))
	if err == nil {
		err = json.NewDecoder(zip).Decode(&s)
	}
	if err != nil {
		t.Fatalf("cannot read %s: %v", file, err)
	}

	return s
}

// TestCommandsAndFlagsStay checks that every command, flag and JSON field of the latest release still exists, because scripts use them.
func TestCommandsAndFlagsStay(t *testing.T) {
	now := surfaceOf(t, current(t), filepath.Join(programs.Dir(t, "agentd"), "agentd"))
	old := recordedSurface(t, Latest)
	if len(old.Fields) < 1000 {
		t.Errorf("the fixture has only %d JSON fields", len(old.Fields))
	}

	for _, field := range old.Fields {
		if _, found := slices.BinarySearch(now.Fields, field); !found {
			t.Errorf("a JSON field is gone or has another type: %s", field)
		}
	}

	for program, before := range old.Pages {
		checkPagesStay(t, program, before, now.Pages[program])
	}
}

func checkPagesStay(t *testing.T, program string, before, after map[string]page) {
	if program != "depotd" && len(before) < 8 {
		t.Errorf("%s had only %d commands: %v", program, len(before), slices.Collect(maps.Keys(before)))
	}

	for command, was := range before {
		is, ok := after[command]
		if !ok {
			t.Errorf("%s %s no longer exists", program, command)
			continue
		}

		for _, c := range was.Commands {
			if !slices.Contains(is.Commands, c) {
				t.Errorf("%s %s no longer lists %s", program, command, c)
			}
		}

		for _, f := range was.Flags {
			// A flag may have moved to a subcommand, because it can be anywhere in the command line.
			below := slices.ContainsFunc(is.Commands, func(c string) bool {
				return slices.Contains(after[strings.TrimSpace(command+" "+c)].Flags, f)
			})
			global := slices.Contains(after[""].Flags, f) // only the top-level help lists global flags
			if !slices.Contains(is.Flags, f) && !below && !global {
				t.Errorf("%s %s no longer has %s", program, command, f)
			}
		}
	}
}
