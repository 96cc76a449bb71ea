package statebackup

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"fleet.example/fleet/core/system/durable"
)

type directory struct {
	*testing.T
	path string
}

const first = `{"port":3128}`

var files = []File{
	{Name: "a", IsValid: json.Valid, WitnessFiles: []string{"a.previous"}},
	{Name: "b", IsValid: json.Valid},
	{Name: "list", IsValid: func([]byte) bool { return true }, ReportOnly: true},
	{Name: "setting", IsValid: json.Valid, MayBeRemoved: true},
}

func newDirectory(t *testing.T) directory {
	d := directory{t, t.TempDir()}
	for _, f := range files {
		d.replace(f.Name, first)
	}
	d.keep()
	return d
}

func (d directory) check(err error) {
	d.Helper()
	if err != nil {
		d.Fatal(err)
	}
}

func (d directory) at(name string) string { return filepath.Join(d.path, name) }

func (d directory) replace(name, text string) {
	d.check(durable.WriteFile(d.at(name), []byte(text), 0o600))
}

func (d directory) overwrite(name, text string) {
	d.check(os.WriteFile(d.at(name), []byte(text), 0o600))
}

func (d directory) read(name string) string {
	b, _ := os.ReadFile(d.at(name))
	return string(b)
}

func (d directory) keep() Result {
	result, err := RepairAndRefresh(d.path, files, func() (func(), error) { return func() {}, nil })
	d.check(err)
	return result
}

func TestEveryFlipAndCutIsRepairedOrReported(t *testing.T) {
	var damaged []string
	for i := range len(first) {
		flipped := []byte(first)
		flipped[i] ^= 1 << (i % 8)
		damaged = append(damaged, first[:i], string(flipped))
	}

	d := newDirectory(t)
	for _, text := range damaged {
		d.overwrite("a", text)
		d.overwrite("list", text)
		got := d.keep()
		if d.read("a") != first || d.read("list") != text || !slices.Equal(got.Repaired, []string{"a"}) || !slices.Equal(got.DamagedNotRepaired, []string{"list"}) {
			t.Fatalf("%q: keep: got %+v, want a repaired and list reported as damaged", text, got)
		}
	}

	d.replace("list", "")
	if got := d.keep(); got.DamagedNotRepaired != nil {
		t.Errorf("a list that was replaced still counts as damaged: %+v", got)
	}
}

func TestChangeOfOneBitByAProgramStays(t *testing.T) {
	d := newDirectory(t)
	d.replace("b", `{"port":3129}`)
	old := readCopy(d.at("b"))
	old.ChangedUnixNano-- // a coarse clock could give both files the same time
	d.replace("b"+Suffix, string(old.encode()))
	if got := d.keep(); got.Repaired != nil || d.read("b") != `{"port":3129}` {
		t.Errorf("the change was undone: %+v", got)
	}
}

func TestOutdatedCopyNeverReturns(t *testing.T) {
	for name, damage := range map[string]func(directory){
		"empty":   func(d directory) { d.overwrite("a", "") },
		"missing": func(d directory) { d.check(os.Remove(d.at("a"))) },
	} {
		t.Run(name, func(t *testing.T) {
			d := newDirectory(t)
			d.replace("a.previous", first)
			d.replace("a", `{"port":1}`)
			damage(d)
			d.keep()
			if d.read("a") != "" || d.read("a"+Suffix) != "" {
				t.Errorf("the file holds %q, and its copy %q", d.read("a"), d.read("a"+Suffix))
			}
		})
	}
}

func TestFilesThatAPersonRemovedStayAway(t *testing.T) {
	d := newDirectory(t)
	d.check(os.Remove(d.at("a")))
	d.check(os.Remove(d.at("b")))
	d.keep()
	if got := d.keep(); got.Repaired != nil || d.read("a")+d.read("b") != "" {
		t.Errorf("the files are back: %+v", got)
	}
}

func TestOptionalFileIsRepairedButNeverBroughtBack(t *testing.T) {
	d := newDirectory(t)
	d.overwrite("setting", "")
	d.keep()
	if d.read("setting") != first {
		t.Error("the damaged file was not repaired")
	}

	d.check(os.Remove(d.at("setting")))
	d.check(os.Remove(d.at("a")))
	if got := d.keep(); !slices.Equal(got.Repaired, []string{"a"}) || d.read("setting"+Suffix) != "" {
		t.Errorf("%+v; want the lost file back, and no copy of the removed one", got)
	}
}

func FuzzDamagedCopyIsNotUsed(f *testing.F) {
	good := (&fileState{Content: []byte(first)}).encode()
	f.Add(good)
	f.Add(good[:len(good)/2])
	f.Add(bytes.Replace(good, []byte("eyJ"), []byte("eyK"), 1))
	f.Fuzz(func(t *testing.T, b []byte) {
		if v := decode(b); v != nil && string(v.Content) != first {
			t.Errorf("accepted %q", b)
		}
	})
}
