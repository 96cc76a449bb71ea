package wire

import (
	"strings"
	"testing"
)

func TestTransferIsSignedWithoutTheMachine(t *testing.T) {
	body := []byte(`{"to":"dana"}`)
	a := NewAccessChange("POST", PathMachines+"/m_aaaaaaaaaaaaaaaaaaaaaaaaaa/transfer", body)
	if b := NewAccessChange("POST", PathMachines+"/m_bbbbbbbbbbbbbbbbbbbbbbbbbb/transfer", body); a != b {
		t.Errorf("%+v and %+v differ", a, b)
	}

	for _, other := range []AccessChange{
		NewAccessChange("POST", PathMachines+"/m_aaaaaaaaaaaaaaaaaaaaaaaaaa/transfer", []byte(`{"to":"eve"}`)),
		NewAccessChange("POST", PathMachines+"/x/transfer", body),
		NewAccessChange("POST", PathPersons+"/m_aaaaaaaaaaaaaaaaaaaaaaaaaa/transfer", body),
	} {
		if other == a {
			t.Errorf("%+v is signed like a transfer to dana", other)
		}
	}
}

func FuzzParseChangeSignature(f *testing.F) {
	f.Add("nonce c2ln")
	f.Add("nonce  c2ln")
	f.Add("nonce \nc2ln")
	f.Add(" ")
	f.Add("nonce " + strings.Repeat("A", maxChangeSignature))
	f.Fuzz(func(t *testing.T, text string) {
		s, err := ParseChangeSignature(text)
		if err == nil && s.String() != text {
			t.Errorf("%q is parsed as %q", text, s)
		}
	})
}
