package orderformat

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"fleet.example/fleet/core/protocol/wire"
)

func example(t testing.TB) (*DecryptionKey, AudienceKey, *wire.Order) {
	k, err := NewDecryptionKey()
	if err != nil {
		t.Fatal(err)
	}
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	return k, AudienceKey{strings.Repeat("a1", 32), k.Recipient()}, &wire.Order{Schema: wire.SchemaOrderText, ID: "nightly-1",
		Machine: "m_" + strings.Repeat("a", 26), Audience: strings.Repeat("a1", 32), Recipient: k.Recipient(), Argv: []wire.Exact{"tar", "-c", "\xff\x01 é"},
		Env: map[string]wire.Exact{"K": "a=b\xfe"}, Input: []byte("x\x00y"), Workspace: "site", Replaces: "nightly",
		SignedAt: wire.HashedTime{Time: now}, ExpiresAt: wire.HashedTime{Time: now.Add(time.Hour)}}
}

func TestMachineReadsExactlyTheSignedText(t *testing.T) {
	k, a, o := example(t)
	text, err := o.TextToSign()
	if err != nil {
		t.Fatal(err)
	}

	signature := "-----BEGIN SSH SIGNATURE-----\nabcd\n" + endOfSignature
	s, err := a.SealOrder(o, text, []byte(signature))
	if err != nil {
		t.Fatal(err)
	}

	for _, word := range []string{"tar", "site", "nightly\"", "SSH"} {
		if bytes.Contains(s.SealedOrder, []byte(word)) {
			t.Errorf("the plane can read %q", word)
		}
	}

	got, sig, err := k.DecryptSignedText(s.SealedOrder)
	if err != nil || !bytes.Equal(got, text) || string(sig) != signature {
		t.Fatalf("the machine reads %q and %q, %v", got, sig, err)
	}

	back, err := wire.ParseOrder(got)
	if err != nil {
		t.Fatal(err)
	}

	if diff := cmp.Diff(o, back); diff != "" {
		t.Errorf(`Diff: got %q, want ""`, diff)
	}

	other, _, _ := example(t)
	if _, _, err := other.DecryptSignedText(s.SealedOrder); err != ErrUnreadable {
		t.Errorf("another machine reads the order: %v", err)
	}

	a.EncryptionKey = other.Recipient()
	if _, err := a.SealOrder(o, text, []byte(signature)); err == nil {
		t.Error("an order that was signed for another key is encrypted")
	}

	s.SealedOrder[len(s.SealedOrder)-1] ^= 1
	if _, _, err := k.DecryptSignedText(s.SealedOrder); err != ErrUnreadable {
		t.Errorf("a changed order is accepted: %v", err)
	}
}

func TestDigestsTellOnlyWhatIsEqual(t *testing.T) {
	_, a, o := example(t)
	submit := func(a AudienceKey, change func(*wire.Order)) *wire.OrderSubmission {
		c := *o
		c.Audience = a.Audience
		change(&c)
		s, err := a.SealOrder(&c, nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}

	first := submit(a, func(*wire.Order) {})
	again := submit(a, func(o *wire.Order) {
		o.SignedAt.Time, o.ExpiresAt.Time = o.SignedAt.Add(time.Hour), o.ExpiresAt.Add(2*time.Hour)
	})
	if first.ContentDigest != again.ContentDigest || first.WorkspaceDigest != again.WorkspaceDigest || first.ReplacesDigest != again.ReplacesDigest {
		t.Error("the same command at another time has other digests")
	}

	if other := submit(a, func(o *wire.Order) { o.Input = []byte("z") }); other.ContentDigest == first.ContentDigest || other.WorkspaceDigest != first.WorkspaceDigest {
		t.Error("other input has the same digest")
	}

	b := a
	b.Audience = strings.Repeat("b2", 32)
	if other := submit(b, func(*wire.Order) {}); other.ContentDigest == first.ContentDigest ||
		other.WorkspaceDigest == first.WorkspaceDigest || other.ReplacesDigest == first.ReplacesDigest {
		t.Error("two machines have the same digests")
	}
}

func TestAddressIsReadAsPrinted(t *testing.T) {
	_, a, _ := example(t)
	if got, err := ParseAudienceKey(a.String()); err != nil || got != a {
		t.Errorf("ParseAudienceKey: got %v, error %v; want %v and no error", got, err, a)
	}
	for _, bad := range []string{"", ".", a.Audience, a.Audience + ".", a.Audience + ".age1", strings.ToUpper(a.String()), " " + a.String(), a.String()[1:]} {
		if _, err := ParseAudienceKey(bad); err == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
}

func TestTextOfEveryOrderIsReadBack(t *testing.T) {
	_, _, o := example(t)
	rapid.Check(t, func(t *rapid.T) {
		c := *o
		c.Argv = nil
		for _, b := range rapid.SliceOfN(rapid.SliceOfN(rapid.ByteRange(1, 255), 1, 20), 1, 5).Draw(t, "argv") {
			c.Argv = append(c.Argv, wire.Exact(b))
		}

		text, err := c.TextToSign()
		if err != nil {
			t.Fatal(err)
		}

		back, err := wire.ParseOrder(text)
		if err != nil {
			t.Fatal(err)
		}

		if diff := cmp.Diff(c.Argv, back.Argv); diff != "" {
			t.Errorf(`Diff: got %q, want ""`, diff)
		}
	})
}

func FuzzParseOrder(f *testing.F) {
	_, _, o := example(f)
	text, err := o.TextToSign()
	if err != nil {
		f.Fatal(err)
	}

	f.Add(text)
	f.Add([]byte(`{"schema":"fleet.order-text/v1","argv":[{"b64":"/w=="}]}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		o, err := wire.ParseOrder(b)
		if err != nil {
			return
		}
		again, err := o.TextToSign()
		if err != nil {
			t.Fatal(err)
		}
		if back, err := wire.ParseOrder(again); err != nil || cmp.Diff(o, back) != "" {
			t.Errorf("the order changes when it is written again: %v", err)
		}
	})
}
