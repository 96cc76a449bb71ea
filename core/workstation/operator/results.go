package operator

import (
	"fleet.example/fleet/core/protocol/order"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

// proofsFile exists if the plane is known to pass on the signatures of results, which a released plane drops. Nothing
// that the plane says removes the file, so it cannot switch the check off by posing as an old one.
const proofsFile = "passes-proofs"

// expectProofs records that the plane passes on the signatures of results.
func (p *Plane) expectProofs() error {
	if p.noState != nil || Exists(p.file(proofsFile)) {
		return nil
	}
	return durable.WriteFile(p.file(proofsFile), nil, 0o600)
}

// JudgeResult turns an order that the plane calls done into an interrupted one, if its machine must have signed the
// result and has not (R48). It also learns the machine's key from the result of an order of this computer.
func (p *Plane) JudgeResult(o *wire.OrderRecord) error {
	if o.State != wire.OrderDone || o.Exit == nil {
		return nil
	}
	tickets := p.ticketsOf(o.Machine, o.ID)
	if err := p.learnKey(o, tickets); err != nil {
		return err
	}
	key, err := p.OrderSigner(o.Machine, o.Batch, o.ID)
	if err != nil || key == "" {
		return err
	}
	signed := order.Result{Machine: o.Machine, Order: o.ID, Exit: *o.Exit}.SignedBy(key, o.Proof)
	if signed {
		p.expectProofs() // a state that cannot be written must not hide a good result
	}
	sameCommand := len(tickets) == 0 || tickets[0].Digest == o.Proof.Digest
	oldPlane := o.Proof == wire.ResultProof{} && !Exists(p.file(proofsFile)) && !Exists(p.file(teamChainedFile))
	if signed && sameCommand || oldPlane {
		return nil
	}
	o.State = wire.OrderInterrupted
	o.Code = wire.OrderUnsigned
	o.Exit = nil
	o.Awaits = ""
	return nil
}

// learnKey records the key for which a machine vouches, unless it has one. An order from before a rollback teaches
// nothing.
func (p *Plane) learnKey(o *wire.OrderRecord, tickets []datedTicket) error {
	if o.Proof.Voucher == "" || len(tickets) == 0 {
		return nil
	}
	record, err := p.keyRecord(o.Machine)
	if err != nil || record.Key != "" {
		return err
	}
	for _, t := range tickets {
		if key := t.VouchedKey(o.Proof); key != "" && t.at.After(record.Since) {
			if err := p.expectProofs(); err != nil {
				return err
			}
			return p.KeepMachineKey(o.Machine, key)
		}
	}
	return nil
}
