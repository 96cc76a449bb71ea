package join

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

func shownCode() Code {
	c := NewCode()
	c.LookupPart = "ABCD0123"
	return c
}

func TestTypedCodeOpensBothDirections(t *testing.T) {
	machine := shownCode()
	person, ok := ParseCode(strings.NewReplacer("-", " ", "0", "o", "1", "l").Replace(strings.ToLower(machine.RevealGrouped())))
	if !ok || person != machine {
		t.Fatalf("%s is read as %s", machine.RevealGrouped(), person.RevealGrouped())
	}

	audienceKey := newAddress()
	if got, err := person.OpenAudienceKey(must(machine.SealAudienceKey(audienceKey))); err != nil || got != audienceKey {
		t.Errorf("got the address %v, %v", got, err)
	}

	if got, err := machine.OpenApproverKey(must(person.SealApproverKey("key"))); err != nil || got != "key" {
		t.Errorf("got the signer %q, %v", got, err)
	}
	if printed := fmt.Sprintf("%v %+v %#v", machine, machine, machine); strings.Contains(printed, machine.SecretPart.Reveal()) {
		t.Errorf("the secret is printed: %s", printed)
	}
}

func TestPlaneCannotSealForCode(t *testing.T) { // R7, R37
	machine, guess := shownCode(), shownCode()
	if _, err := machine.OpenAudienceKey(must(guess.SealAudienceKey(newAddress()))); !errors.Is(err, ErrForged) {
		t.Errorf("an address with another secret: %v", err)
	}

	for name, sealed := range map[string][]byte{
		"another secret":            must(guess.SealApproverKey("key")),
		"the machine's own address": must(machine.SealAudienceKey(newAddress())),
		"empty":                     nil,
	} {
		if _, err := machine.OpenApproverKey(sealed); !errors.Is(err, ErrForged) {
			t.Errorf("%s as a signer: %v", name, err)
		}
	}

	if _, err := (Code{LookupPart: machine.LookupPart}).SealApproverKey("key"); err == nil {
		t.Error("a short code has sealed a value")
	}
}

func TestOnlyShortAndLongCodesAreRead(t *testing.T) {
	long := shownCode().RevealGrouped()
	for typed, want := range map[string]bool{
		"abcd-efgh":        true,
		long:               true,
		"":                 false,
		"ABCD":             false,
		long[:len(long)-1]: false,
		long + "A":         false,
		"U" + long[1:]:     false,
	} {
		c, ok := ParseCode(typed)
		if ok != want || c.IsLong() != (typed == long) {
			t.Errorf("%q: got %t, long %t", typed, ok, c.IsLong())
		}
	}
}

func FuzzParseCode(f *testing.F) {
	for _, seed := range []string{"abcd-efgh", "ABCD-EFGH-0123-4567-89JK-MNPQ-RSTV", "oil\t\n", strings.Repeat("-", 65)} {
		f.Add(seed)
	}

	f.Fuzz(func(t *testing.T, typed string) {
		c, ok := ParseCode(typed)
		if !ok {
			return
		}
		again, ok := ParseCode(c.RevealGrouped())
		if !ok || again != c {
			t.Fatalf("%q is shown as %s, which is read differently", typed, c.RevealGrouped())
		}
	})
}
