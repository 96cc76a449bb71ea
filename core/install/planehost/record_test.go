package planehost

import (
	"os"
	"testing"
)

func TestOnlyItsOwnPlaneIsContinued(t *testing.T) {
	for name, c := range map[string]struct {
		record SetupRecord
		host   string
		own    bool
	}{
		"begun":            {SetupRecord{}, "id A\nplane p", true},
		"started":          {SetupRecord{CAPin: "p"}, "id A\nplane p\nkey-has-left", true},
		"rotated root":     {SetupRecord{CAPin: "p", FirstLoginDone: true}, "id A\nplane q", true},
		"made by hand":     {SetupRecord{}, "plane p", false},
		"finished by hand": {SetupRecord{}, "id A\nplane p\nkey-has-left", false},
		"replaced":         {SetupRecord{CAPin: "p"}, "id A\nplane q", false},
		"another computer": {SetupRecord{}, "id B\nplane p", false},
		"a path as the ID": {SetupRecord{}, "id ../setups/A\nplane p", false},
	} {
		dir := t.TempDir()
		c.record.ID = "A"
		if err := c.record.Save(dir); err != nil {
			t.Fatal(err)
		}
		state, _ := parseState(c.host)
		if _, err := LoadOrNewRecord(dir, state); (err == nil) != c.own {
			t.Errorf("%s: LoadOrNewRecord: got %v, want success only for the record's own plane", name, err)
		}
	}
}

func TestURLsGetFreePorts(t *testing.T) {
	for want, c := range map[string]struct {
		record      SetupRecord
		given, host string
		taken       map[int]bool
	}{
		"https://a https://a:8444":         {host: "a"},
		"https://[::1] https://[::1]:8444": {host: "::1"},
		"https://a:8445 https://a:8446":    {host: "a", taken: map[int]bool{443: true, 8443: true, 8444: true}},
		"https://b:8444 https://b:8445":    {given: "https://b:8444"},
		"https://b https://b:9":            {record: SetupRecord{PlaneURL: "https://a", DepotURL: "https://a:9"}, given: "https://b"},
		"https://a https://d":              {record: SetupRecord{PlaneURL: "https://a", DepotURL: "https://d"}, taken: map[int]bool{443: true}},
	} {
		err := c.record.ChooseURLs(c.given, "", c.host, c.taken)
		if got := c.record.PlaneURL + " " + c.record.DepotURL; err != nil || got != want {
			t.Errorf("want %s, got %s, %v", want, got, err)
		}
	}
}

func TestStoredKeyIsNeverReplaced(t *testing.T) {
	dir := t.TempDir() + "/keys"
	for _, key := range []string{"first", "first", "second"} {
		err := storeKey(dir, rootKeyFile, []byte(key))
		if stored, _ := os.ReadFile(dir + "/" + rootKeyFile); string(stored) != "first" || (err == nil) != (key == "first") {
			t.Errorf("%s: has %q, %v", key, stored, err)
		}
	}
}

func FuzzState(f *testing.F) {
	f.Add("id A\nplane sha256:00\nport 01BB\nport FFFFF\nfirewall ufw")
	dir := f.TempDir()
	f.Fuzz(func(t *testing.T, text string) {
		state, _ := parseState(text)
		if _, err := LoadOrNewRecord(dir, state); err == nil && state.HasPlaneOrDepot {
			t.Error("a computer without records has accepted a plane")
		}
	})
}
