package depot

import (
	"errors"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/secret"
)

func TestAddressDoesNotSufficeToWriteSignedOutput(t *testing.T) {
	reader, _ := NewAgeKey()
	machine, _ := machinekey.Derive(secret.FromString("machine"), "one")
	other, _ := machinekey.Derive(secret.FromString("other"), "one")

	o := Object{Slot: SlotOf("audience", "m_1", "job", time.Unix(1e9, 0)), Stream: StreamOutput}
	for name, c := range map[string]struct {
		by   *machinekey.Key
		want error
	}{"the machine": {machine, nil}, "another key": {other, ErrUnsigned}, "no key": {nil, ErrUnsigned}} {
		data, err := o.SealSigned(MachineSigner{"m_1", c.by}, []string{reader.PublicKey()}, []byte("hello"), true)
		if err != nil {
			t.Fatal(err)
		}
		if _, _, err := o.OpenSigned(ExpectedSigner{"m_1", machine.Public()}, reader, data); !errors.Is(err, c.want) {
			t.Errorf("signed by %s: got %v, want %v", name, err, c.want)
		}
		if body, last, err := o.Open(reader, data); string(body) != "hello" || !last || err != nil {
			t.Errorf("signed by %s: a reader without the key gets %q, %v, %v", name, body, last, err)
		}
	}
}
