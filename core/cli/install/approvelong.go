package install

import (
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/order"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

// exchange is what the secret part of a long code gives the two sides (R7). It is zero for a short code.
type exchange struct {
	address      order.Address
	sealedSigner []byte // the login key, for the machine
}

// openExchange opens the machine's address. It runs before the approval, so a mistyped code admits nothing.
func openExchange(p *localstate.Plane, code join.Code, waits wire.Enrollment) (x exchange, err error) {
	if !code.IsLong() {
		return x, nil
	}
	if len(waits.SealedAddress) == 0 {
		return x, longCodeUnsupported(code)
	}
	x.address, err = code.OpenAddress(waits.SealedAddress)
	if err != nil {
		return x, fault.New(fault.Refused, "code_mismatch", "the characters after %s do not match the machine that is waiting with this code", wire.ShowCode(code.Short)).
			WithHint("compare the whole code with the machine's screen; if it matches, the plane tampered with the request")
	}
	key, err := loginPublicKey(p)
	if err != nil {
		return x, err
	}
	x.sealedSigner, err = code.SealSigner(key)
	return x, err
}

func longCodeUnsupported(code join.Code) error {
	return fault.New(fault.Refused, tooold.CodePlane, "the plane did not forward the data needed for a long code; it or one of its replicas may be too old").
		WithHint("approve with the short code, then record the encryption key that the machine prints: fleet approve %s", wire.ShowCode(code.Short))
}

// begin records the address of a long code, which the plane drops with the approval.
func (x exchange) begin(p *localstate.Plane, code join.Code, name string) error {
	if x.sealedSigner == nil {
		return nil
	}
	return p.Admissions().BeginApproval(code.Short, localstate.Approval{Name: name, Address: x.address.String()})
}

// withBegunApproval says how to finish an interrupted approval of a code that no longer waits. Only the lost answer had
// the machine's ID, so the person names the machine.
func withBegunApproval(p *localstate.Plane, code join.Code, err error) error {
	all, _ := p.Admissions().BegunApprovals() // they only improve the hint
	begun := all[code.Short]
	if begun.Address == "" || fault.Of(err).Exit != fault.NotFound {
		return err
	}
	return fault.Of(err).WithHint("an approval of this code was interrupted; if fleet ls shows the machine, run: %s", command.Quote("fleet", "host", "audience", begun.Name, begun.Address))
}

// keepAddress stores the address of the approved machine, or says what is left to do. "name" is the name that the
// person gave, or "".
func (x exchange) keepAddress(c *command.Call, p *localstate.Plane, machine, name string) {
	if x.sealedSigner == nil {
		return
	}
	address := localstate.Address{Name: name, Value: x.address.String()}
	known, err := p.Machines().Address(machine)
	if err == nil && known.Value != address.Value { // the same installation can be approved twice
		err = refuseKnown(p, machine)
	}
	if err == nil {
		err = p.Machines().KeepAddress(machine, address)
	}
	if err != nil {
		c.Notef("cannot store the machine's encryption key: %s", err)
		c.Notef("if %s is the right machine, run: fleet host audience %[1]s %s", command.Quote(machine), address.Value)
	}
}
