package wire

import (
	"encoding/json"
	"strings"
	"testing"
	"time"
)

func statement() MaterialStatement {
	return MaterialStatement{Schema: SchemaStatement, Kind: MaterialURL, Version: 2, PlaneURLs: []string{"https://a.example"}, NewURL: "https://b.example:8443",
		SignedAt: HashedTime{Time: time.Unix(1, 0).UTC()}}
}

// A signed text must have only one meaning, so a statement is accepted in a single form and without unknown fields
// (R37).
func TestParseStatementRefusesOtherForms(t *testing.T) {
	good := statement()
	text, err := json.Marshal(good)
	if err != nil {
		t.Fatal(err)
	}

	got, err := ParseStatement(text)
	if err != nil || got.URLOrRoots() != good.NewURL {
		t.Fatalf("ParseStatement: got %+v, error %v; want the signed URL", got, err)
	}

	for name, b := range map[string]string{
		"empty":        "",
		"cut":          string(text[:len(text)-1]),
		"two":          string(text) + string(text),
		"more":         strings.Replace(string(text), `{`, `{"more":1,`, 1),
		"long":         strings.Replace(string(text), `{`, "{"+strings.Repeat(" ", MaxStatement), 1),
		"other schema": strings.Replace(string(text), SchemaStatement, SchemaMaterial, 1),
	} {
		if s, err := ParseStatement([]byte(b)); err == nil {
			t.Errorf("%s: ParseStatement: got %+v, want an error", name, s)
		}
	}

	for name, change := range map[string]func(*MaterialStatement){
		"gate":          func(s *MaterialStatement) { s.Kind = MaterialGate },
		"no version":    func(s *MaterialStatement) { s.Version = 0 },
		"no time":       func(s *MaterialStatement) { s.SignedAt = HashedTime{} },
		"no planes":     func(s *MaterialStatement) { s.PlaneURLs = nil },
		"plane twice":   func(s *MaterialStatement) { s.PlaneURLs = append(s.PlaneURLs, s.PlaneURLs[0]) },
		"plane's path":  func(s *MaterialStatement) { s.PlaneURLs[0] += "/" },
		"http":          func(s *MaterialStatement) { s.NewURL = "http://b.example" },
		"port 443":      func(s *MaterialStatement) { s.NewURL = "https://b.example:443" },
		"no URL":        func(s *MaterialStatement) { s.NewURL = "" },
		"roots as well": func(s *MaterialStatement) { s.RootsPEM = "x" },
		"no roots":      func(s *MaterialStatement) { s.Kind, s.NewURL = MaterialTrust, "" },
		"words":         func(s *MaterialStatement) { s.Kind, s.NewURL, s.RootsPEM = MaterialTrust, "", "none" },
		"a key": func(s *MaterialStatement) {
			s.Kind, s.NewURL, s.RootsPEM = MaterialTrust, "", "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n"
		},
	} {
		s := statement()
		change(&s)
		if err := s.Check(); err == nil {
			t.Errorf("%s: %+v is accepted", name, s)
		}
	}
}

func FuzzParseStatement(f *testing.F) {
	s := statement()
	text, _ := json.Marshal(s)
	f.Add(text)
	s.Kind, s.NewURL, s.RootsPEM = MaterialTrust, "", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"
	text, _ = json.Marshal(s)
	f.Add(text)

	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := ParseStatement(b)
		if err != nil {
			return
		}
		again, err := json.Marshal(s)
		if err != nil {
			t.Fatal(err)
		}
		if back, err := ParseStatement(again); err != nil || back.URLOrRoots() != s.URLOrRoots() || back.Version != s.Version || len(s.URLOrRoots()) == 0 {
			t.Errorf("%q is %+v, and then %+v: %v", b, s, back, err)
		}
	})
}
