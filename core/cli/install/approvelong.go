package install

import (
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/tooold"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

// longCodeExchange holds the keys that the user and the machine exchange through the plane, protected by the secret part of a
// long code (R7). It is zero for a short code.
type longCodeExchange struct {
	audienceKey    orderformat.AudienceKey
	sealedLoginKey []byte // the login key, for the machine
}

// openKeyExchange decrypts the machine's encryption key with the long code, and encrypts the user's login key for the
// machine. It runs before the approval, so that a mistyped code admits nothing.
func openKeyExchange(p *localstate.Plane, code join.Code, waits wire.Enrollment) (x longCodeExchange, err error) {
	if !code.IsLong() {
		return x, nil
	}
	if len(waits.SealedAudienceKey) == 0 {
		return x, longCodeUnsupported(code)
	}

	x.audienceKey, err = code.OpenAudienceKey(waits.SealedAudienceKey)
	if err != nil {
		return x, fault.New(fault.Refused, "code_mismatch",
			"the characters after %s do not match the machine that is waiting with this code", wire.FormatEnrollCode(code.LookupPart)).
			WithHint("compare the whole code with the machine's screen; if it matches, the plane tampered with the request")
	}

	key, err := loginPublicKey(p)
	if err != nil {
		return x, err
	}

	x.sealedLoginKey, err = code.SealApproverKey(key)
	return x, err
}

func longCodeUnsupported(code join.Code) error {
	return fault.New(fault.Refused, tooold.CodePlane, "the plane did not forward the data needed for a long code").
		WithHint("approve with the short code, then record the encryption key that the machine prints: fleet approve %s", wire.FormatEnrollCode(code.LookupPart))
}

// savePendingApproval saves the machine's encryption key locally before the approval, because the plane discards it once
// the machine is approved.
func (e longCodeExchange) savePendingApproval(p *localstate.Plane, code join.Code, name string) error {
	if e.sealedLoginKey == nil {
		return nil
	}
	return p.Admissions().SavePendingApproval(code.LookupPart, localstate.Approval{MachineName: name, AudienceKey: e.audienceKey.String()})
}

// withInterruptedApprovalHint adds a hint if a code is no longer waiting because its approval was interrupted. The machine's ID
// was in the lost response, so fleet cannot finish by itself; the hint gives the command that stores the saved key.
func withInterruptedApprovalHint(p *localstate.Plane, code join.Code, err error) error {
	all, _ := p.Admissions().PendingApprovals() // they only improve the hint
	begun := all[code.LookupPart]
	if begun.AudienceKey == "" || fault.Of(err).ExitStatus != fault.NotFound {
		return err
	}
	return fault.Of(err).WithHint("an approval of this code was interrupted; if fleet ls shows the machine, run: %s",
		command.Quote("fleet", "host", "audience", begun.MachineName, begun.AudienceKey))
}

// storeAudienceKey stores the approved machine's encryption key, or prints the command that does so. "name" is the name that
// the user gave, or "".
func (e longCodeExchange) storeAudienceKey(c *command.Call, p *localstate.Plane, machine, name string) {
	if e.sealedLoginKey == nil {
		return
	}

	audienceKey := localstate.AudienceKeyRecord{MachineName: name, Value: e.audienceKey.String()}
	known, err := p.MachineKeys().AudienceKey(machine)
	if err == nil && known.Value != audienceKey.Value { // the same installation can be approved twice
		err = checkNewMachineID(p, machine)
	}
	if err == nil {
		err = p.MachineKeys().SaveAudienceKey(machine, audienceKey)
	}
	if err != nil {
		c.Notef("cannot store the machine's encryption key: %s", err)
		c.Notef("if %s is the right machine, run: fleet host audience %[1]s %s", command.Quote(machine), audienceKey.Value)
	}
}
