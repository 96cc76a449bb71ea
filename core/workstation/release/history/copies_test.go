package history

import (
	"errors"
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
)

func TestChoiceOfCopy(t *testing.T) { // R53
	type copies = map[string]CopyKind
	damaged, withheld := errors.New("damaged"), errors.New("withheld")
	for name, test := range map[string]struct {
		set                  int64
		entries              string
		stored               copies
		unreadable, unjoined error
		entry                string
		carries              CopyKind
		refusal              string
	}{
		"the own copy needs no set":      {stored: copies{"a": CurrentKeyCopy}, unreadable: damaged, entry: "a", carries: CurrentKeyCopy},
		"a label's copy does":            {stored: copies{"site=x": CurrentKeyCopy}, unreadable: damaged, refusal: "damaged"},
		"a label's copy is used again":   {entries: "site=x", stored: copies{"site=x": CurrentKeyCopy}, entry: "site=x", carries: CurrentKeyCopy},
		"the own entry outranks it":      {entries: "a site=x", stored: copies{"site=x": CurrentKeyCopy}, entry: "a"},
		"a member seals after the join":  {entries: "a", stored: copies{"a": AdmissionCopy}, entry: "a"},
		"two labels":                     {entries: "site=x role=kiosk", refusal: "matches several per-machine files:"},
		"a former label":                 {entries: "site=y", stored: copies{"site=y": CurrentKeyCopy}, refusal: "release sync till --each"},
		"no entry in a new set":          {set: 1, refusal: "publish again"},
		"a job with a label's copy":      {unreadable: ErrNoTeamKey, stored: copies{"site=x": CurrentKeyCopy}, entry: "site=x", carries: CurrentKeyCopy},
		"a job with an admission's copy": {unreadable: ErrNoTeamKey, stored: copies{"a": AdmissionCopy}, entry: "a", carries: AdmissionCopy},
		"a job with an expired copy":     {unreadable: ErrNoTeamKey, stored: copies{"a": ExpiredCopy, "site=x": CurrentKeyCopy}, refusal: "24 days ago"},
		"a job with two labels": {
			unreadable: ErrNoTeamKey,
			stored:     copies{"site=x": CurrentKeyCopy, "role=kiosk": CurrentKeyCopy},
			refusal:    "matches several per-machine files:",
		},
		"a job with a former label":   {unreadable: ErrNoTeamKey, stored: copies{"site=y": CurrentKeyCopy}, refusal: "has been encrypted for the machine"},
		"no new copy before the join": {entries: "a", unjoined: withheld, refusal: "withheld"},
		"but a stored copy":           {unjoined: withheld, stored: copies{"site=x": CurrentKeyCopy}, entry: "site=x", carries: CurrentKeyCopy},
	} {
		t.Run(name, func(t *testing.T) {
			entries := map[string]Entry{}
			for name := range strings.FieldsSeq(test.entries) {
				entries[name] = Entry{Archive: []byte("secret")}
			}

			r := &Release{Name: "till"}
			entry, carries, err := r.ChooseEntryCopy(CopySearch{
				Set:            EntrySetID{EntriesRevision: test.set},
				MachineName:    "a",
				Labels:         map[string]string{"site": "x", "role": "kiosk"},
				UnjoinedErr:    test.unjoined,
				StoredCopyKind: func(entry string) CopyKind { return test.stored[entry] },
				LoadEntries:    func() (map[string]Entry, error) { return entries, test.unreadable },
			})
			if entry != test.entry || carries != test.carries || (err == nil) != (test.refusal == "") {
				t.Fatalf("got %q, copy %d, %v", entry, carries, err)
			}

			if f := fault.Of(err); f != nil && !strings.Contains(f.Msg+f.Hint, test.refusal) {
				t.Errorf("want %q, got %s; %s", test.refusal, f.Msg, f.Hint)
			}
		})
	}
}
