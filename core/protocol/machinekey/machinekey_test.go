package machinekey

import (
	"fmt"
	"testing"

	"fleet.example/fleet/core/secret"
)

func derive(t testing.TB, seed, installation string) *Key {
	t.Helper()
	key, err := Derive(secret.FromString(seed), installation)
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func TestSignatureIsValidForOneStatementOnly(t *testing.T) {
	key := derive(t, "seed", "one")
	signature, err := key.Sign(Result, "m_1", []byte("exit 0"))
	if err != nil {
		t.Fatal(err)
	}

	if err := derive(t, "seed", "one").Public().Verify(Result, "m_1", []byte("exit 0"), signature); err != nil {
		t.Errorf("the same key refuses its signature: %v", err)
	}

	for name, err := range map[string]error{
		"another purpose":      key.Public().Verify(Object, "m_1", []byte("exit 0"), signature),
		"another machine":      key.Public().Verify(Result, "m_2", []byte("exit 0"), signature),
		"another statement":    key.Public().Verify(Result, "m_1", []byte("exit 1"), signature),
		"another seed":         derive(t, "other", "one").Public().Verify(Result, "m_1", []byte("exit 0"), signature),
		"another installation": derive(t, "seed", "two").Public().Verify(Result, "m_1", []byte("exit 0"), signature),
		"no key":               Public("").Verify(Result, "m_1", []byte("exit 0"), signature),
		"no signature":         key.Public().Verify(Result, "m_1", []byte("exit 0"), nil),
	} {
		if err == nil {
			t.Errorf("the signature is valid with %s", name)
		}
	}

	if claimed, err := UnverifiedSignerKey(signature); claimed != key.Public() {
		t.Errorf("the signature names %q: %v", claimed, err)
	}
}

func TestKeyCannotBePrinted(t *testing.T) {
	key := derive(t, "seed", "one")
	if got := fmt.Sprintf("%v %#v", key, *key); got != "[machine key] [machine key]" {
		t.Errorf(`got %q, want "[machine key] [machine key]"`, got)
	}
}

func FuzzVerify(f *testing.F) {
	key := derive(f, "seed", "one")
	signature, _ := key.Sign(Result, "m_1", []byte("exit 1"))
	f.Add(string(key.Public()), signature)
	f.Fuzz(func(t *testing.T, public string, signature []byte) {
		Public(public).ParseSSHKey()
		UnverifiedSignerKey(signature)
		if key.Public().Verify(Result, "m_1", []byte("exit 0"), signature) == nil {
			t.Error("a statement that was never signed is valid")
		}
	})
}
