package join

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/golden"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func newAddress() orderformat.AudienceKey {
	return orderformat.AudienceKey{Audience: secret.New("").Digest().Hex(), EncryptionKey: must(orderformat.NewDecryptionKey()).Recipient()}
}

func newAdmission(t testing.TB) (*Admission, AdmissionOpener) {
	t.Helper()
	opener, recipient, err := NewOpener()
	if err != nil {
		t.Fatal(err)
	}
	return &Admission{MachineID: wire.NewMachineID(), MachineName: "box", ExpiresAt: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC),
		Plane: wire.PlaneEndpoint{URL: "https://plane.example:8443", RootsPEM: "system"}, InitialCredential: secret.New("fm_"),
		AdmitterSSHKey: "ssh-ed25519 AAAA", SealSecret: opener.SealSecret, AdmitterAgeRecipient: recipient}, opener
}

func TestDocuments(t *testing.T) {
	golden.Documents(t, map[string]any{"admission": admissionFile{Schema: schemaAdmission}})
}

func TestAdmittingComputerOpensAddress(t *testing.T) {
	written, opener := newAdmission(t)
	file := must(ParseAdmission(must(written.Encode())))
	audienceKey := newAddress()
	sealed := must(file.SealAudienceKey(audienceKey))
	got, err := opener.OpenAudienceKey(file.MachineID, sealed)
	if err != nil || got != audienceKey {
		t.Fatalf("got %v, %v; want %v", got, err, audienceKey)
	}
}

func TestPlaneCannotSubstituteAddress(t *testing.T) { // R7, R37
	file, opener := newAdmission(t)
	sealed := must(file.SealAudienceKey(newAddress()))
	otherSecret := *file
	otherSecret.SealSecret = secret.New("fj_")
	otherMachine := *file
	otherMachine.MachineID = wire.NewMachineID()
	otherFile, _ := newAdmission(t)

	forged := map[string][]byte{
		"empty":           nil,
		"cut short":       sealed[:len(sealed)-1],
		"another secret":  must(otherSecret.SealAudienceKey(newAddress())),
		"another machine": must(otherMachine.SealAudienceKey(newAddress())),
		"another file":    must(otherFile.SealAudienceKey(newAddress())),
	}

	for i := range sealed {
		altered := bytes.Clone(sealed)
		altered[i] ^= 1
		forged[fmt.Sprint("altered byte ", i)] = altered
	}

	for name, b := range forged {
		if _, err := opener.OpenAudienceKey(file.MachineID, b); !errors.Is(err, ErrForged) {
			t.Errorf("%s: got %v, want ErrForged", name, err)
		}
	}
}

func TestLeakedFileOpensNoAddress(t *testing.T) { // R7
	file, opener := newAdmission(t)
	if bytes.Contains(must(file.Encode()), []byte(opener.PrivateAgeKey.Reveal())) {
		t.Fatal("the file contains the private key")
	}
	_, thief := newAdmission(t)
	thief.SealSecret = file.SealSecret
	if _, err := thief.OpenAudienceKey(file.MachineID, must(file.SealAudienceKey(newAddress()))); !errors.Is(err, ErrForged) {
		t.Fatalf("got %v, want ErrForged", err)
	}
}

func TestMalformedAdmissionIsRefused(t *testing.T) {
	file, _ := newAdmission(t)
	good := string(must(file.Encode()))
	for words, text := range map[string]string{
		"truncated":      good[:len(good)/2],
		"not created by": strings.Replace(good, schemaAdmission, wire.SchemaCredential, 1),
		"longer than":    good + strings.Repeat(" ", MaxAdmissionSize),
		`"machine"`:      strings.Replace(good, file.MachineID, "../m", 1),
		`"name"`:         strings.Replace(good, `"box"`, `"a\u001bb"`, 1),
		`"plane"`:        strings.Replace(good, "https:", "http:", 1),
		`"gate"`:         strings.Replace(good, `"gate":null`, `"gate":{}`, 1),
		`"credential"`:   strings.Replace(good, "fm_", "fm_ ", 1),
		`"secret"`:       strings.Replace(good, file.SealSecret.Reveal(), "", 1),
		`"recipient"`:    strings.Replace(good, file.AdmitterAgeRecipient, "age1", 1),
	} {
		_, err := ParseAdmission([]byte(text))
		if err == nil || !strings.Contains(err.Error(), words) {
			t.Errorf("got %v, want an error with %s", err, words)
		}
	}
}

func FuzzParseAdmission(f *testing.F) {
	file, _ := newAdmission(f)
	f.Add(must(file.Encode()))
	f.Add([]byte(`{"schema":"fleet.admission/v1","gate":{}}`))
	audienceKey := newAddress()

	f.Fuzz(func(t *testing.T, b []byte) {
		a, err := ParseAdmission(b)
		if err != nil {
			return
		}

		again, err := ParseAdmission(must(a.Encode()))
		if err != nil || again.InitialCredential != a.InitialCredential || !reflect.DeepEqual(again.JoinToken, a.JoinToken) {
			t.Fatalf("the admission changed when it was written and read again: %v", err)
		}

		sealed, _ := a.SealAudienceKey(audienceKey)
		if len(sealed) > wire.MaxSealedAudienceKey {
			t.Fatalf("the sealed address has %d bytes", len(sealed))
		}
	})
}

func FuzzOpenAddress(f *testing.F) {
	file, opener := newAdmission(f)
	audienceKey := newAddress()
	f.Add(must(file.SealAudienceKey(audienceKey)))
	f.Add([]byte("age-encryption.org/v1\n"))
	f.Fuzz(func(t *testing.T, sealed []byte) {
		got, err := opener.OpenAudienceKey(file.MachineID, sealed)
		if err == nil && got != audienceKey {
			t.Fatalf("opened %v, which nobody sealed", got)
		}
	})
}

func TestAdmissionThatMailHasWrappedIsRead(t *testing.T) {
	written, _ := newAdmission(t)
	written.Plane.RootsPEM = "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n"
	text := must(written.Encode())
	for name, wrapped := range map[string][]byte{
		"at column 72":  bytes.Join(slices.Collect(slices.Chunk(text, 72)), []byte("\r\n")),
		"at each space": bytes.ReplaceAll(text, []byte(" "), []byte("\n")),
	} {
		read, err := ParseAdmission(wrapped)
		if err != nil || !bytes.Equal(must(read.Encode()), text) {
			t.Errorf("%s: the admission differs: %v", name, err)
		}
	}
}
