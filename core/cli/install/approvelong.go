package install

import (
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/order"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/operator"
)

// exchange is what the secret part of a long code gives the two sides (R7). It is zero for a short code.
type exchange struct {
	address      order.Address
	sealedSigner []byte // the login key, for the machine
}

// openExchange opens the machine's address. It runs before the approval, so a mistyped code admits nothing.
func openExchange(p *operator.Plane, code join.Code, waits wire.Enrollment) (x exchange, err error) {
	if !code.IsLong() {
		return x, nil
	}
	if len(waits.SealedAddress) == 0 {
		return x, longCodeUnsupported(code)
	}
	x.address, err = code.OpenAddress(waits.SealedAddress)
	if err != nil {
		return x, fault.New(fault.Refused, "code_mismatch", "the characters after %s do not match the machine that waits with this code", wire.ShowCode(code.Short)).
			WithHint("compare the whole code with the machine's screen; if it is the same, the plane has altered the request")
	}
	key, err := loginPublicKey(p)
	if err != nil {
		return x, err
	}
	x.sealedSigner, err = code.SealSigner(key)
	return x, err
}

func longCodeUnsupported(code join.Code) error {
	return fault.New(fault.Refused, tooold.CodePlane, "the plane does not pass on what a long code needs; it or one of its replicas may be too old").
		WithHint("approve with the short code, and record the address that the machine then prints: fleet approve %s", wire.ShowCode(code.Short))
}

// keepAddress stores the address of the approved machine, or says what is left to do. "name" is the name that the
// person gave, or "".
func (x exchange) keepAddress(c *command.Call, p *operator.Plane, machine, name string) {
	if x.sealedSigner == nil {
		return
	}
	address := operator.Address{Name: name, Value: x.address.String()}
	known, err := p.Address(machine)
	if err == nil && known.Value != address.Value { // the same installation can be approved twice
		err = refuseKnown(p, machine)
	}
	if err == nil {
		err = p.KeepAddress(machine, address)
	}
	if err != nil {
		c.Notef("cannot store the machine's address for orders: %s", err)
		c.Notef("if %s is the right machine, run: fleet host audience %[1]s %s", command.Quote(machine), address.Value)
	}
}
