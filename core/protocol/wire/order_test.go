package wire

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"
)

func relayOrder() *Order {
	now := HashedTime{Time: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)}
	place := RelayPlace{DepotURL: "https://depot.example", DepotPin: "pin", Name: "name", Token: "token"}
	return &Order{
		Schema: SchemaOrderText, ID: "a", Machine: NewMachineID(), Audience: "audience", Recipient: "recipient",
		SignedAt: now, ExpiresAt: HashedTime{Time: now.AddDate(0, 0, 30)},
		Argv: []Exact{RelaySubcommand}, Repair: true, Relay: &OrderRelay{Place: place, AuthorizedKey: "key", AuthoritySeed: make([]byte, 32), Until: now},
	}
}

func TestOrderRequiresTargetAndExpiry(t *testing.T) { // R37, R50
	if err := relayOrder().Check(); err != nil {
		t.Fatal(err)
	}

	for name, change := range map[string]func(*Order){
		"schema of a stop":        func(o *Order) { o.Schema = SchemaStopText },
		"path as machine":         func(o *Order) { o.Machine = "m_/../" + o.Machine[6:] },
		"no audience":             func(o *Order) { o.Audience = "" },
		"no recipient":            func(o *Order) { o.Recipient = "" },
		"path as ID":              func(o *Order) { o.ID = "a/b" },
		"parent as ID":            func(o *Order) { o.ID = ".." },
		"expires when signed":     func(o *Order) { o.ExpiresAt = o.SignedAt },
		"lasts over 30 days":      func(o *Order) { o.ExpiresAt.Time = o.ExpiresAt.Add(time.Second) },
		"starts at expiry":        func(o *Order) { o.NotBefore = o.ExpiresAt },
		"relay without pin":       func(o *Order) { o.Relay.Place.DepotPin = "" },
		"relay without key":       func(o *Order) { o.Relay.AuthorizedKey = "" },
		"relay without authority": func(o *Order) { o.Relay.AuthoritySeed = nil },
		"relay without expiry":    func(o *Order) { o.Relay.Until = HashedTime{} },
		"relay is no repair":      func(o *Order) { o.Repair = false },
		"relay with command":      func(o *Order) { o.Argv[0] = "id" },
		"relay with script":       func(o *Order) { o.Script = []byte("id") },
	} {
		o := relayOrder()
		change(o)
		text, err := json.Marshal(o)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := ParseOrder(text); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

func TestOrderRejectsTextThatJSONWouldChange(t *testing.T) {
	for name, change := range map[string]func(*Order, string){
		"directory":     func(o *Order, text string) { o.Dir = text },
		"workspace":     func(o *Order, text string) { o.Workspace = text },
		"variable name": func(o *Order, text string) { o.Env = map[string]Exact{text: "\xe9"} },
	} {
		for text, want := range map[string]error{"café": nil, "caf\xe9": errOrderEncoding} {
			o := relayOrder()
			o.Relay = nil
			change(o, text)
			if err := o.Check(); !errors.Is(err, want) {
				t.Errorf("%s %q: got %v, want %v", name, text, err, want)
			}
		}
	}
}

func TestOrderRejectsWhatItDoesNotUnderstand(t *testing.T) { // R37
	valid, err := relayOrder().TextToSign()
	if err != nil {
		t.Fatal(err)
	}
	withField := strings.Replace(string(valid), "{", `{"later": 1,`, 1)
	for text, want := range map[string]bool{string(valid): true, string(valid) + "{}": false, withField: false} {
		if _, err := ParseOrder([]byte(text)); (err == nil) != want {
			t.Errorf("%s: got %v, want valid %t", text, err, want)
		}
	}
}

func TestNamesAreSinglePathElements(t *testing.T) { // R33, R53
	for kind, check := range map[string]func(string) error{
		"name":      CheckName,
		"workspace": CheckWorkspaceName,
		"release":   CheckReleaseName,
		"per-machine file": func(name string) error {
			return (&PerMachineFile{Name: Exact(name), Digest: "d", SealedArchive: []byte("x")}).check()
		},
	} {
		for _, name := range []string{"ab", "", ".", "..", "a/b", "a\x00b"} {
			if err := check(name); (err == nil) != (name == "ab") {
				t.Errorf("%s %q: got %v", kind, name, err)
			}
		}
	}
}
