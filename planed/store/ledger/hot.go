package ledger

import (
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/machinecred"
	"fleet.example/fleet/planed/store"
)

// Hot holds the parts of a row that a plain check-in needs. It takes about 300 bytes and contains no pointers, so
// that a hundred thousand of them cost the garbage collector nothing. The zero value accepts no credential.
type Hot struct {
	Credential    machinecred.Row
	body          [16]byte
	instance      [32]byte // instance ID of the agentd run, padded with zeros
	logs          int64    // this field and the next two: when the action was requested, in Unix milliseconds, or 0
	Rotate        int64
	probe         int64
	Staged        int64 // when the next generation was staged, or 0
	behind        int64 // when a superseded secret was last presented
	barred        int64 // when a secret was last presented in place of a required certificate
	Until         int64 // when the latest certificate expires; 0 without mutual TLS
	Sequence      machine.Sequence
	clones        machine.CloneDetector
	rateLimiter   machine.RateLimiter
	uploadLimiter machine.RateLimiter
	gate          int64 // version of the gate token that was last presented
	url           int32 // versions of the URL and the trust roots that the machine reported
	trust         int32
	logLines      int32
	said          bool
	two           bool // copy of Row.CloneSuspected
	interval      machine.OwnInterval
	Orders        Queued
}

// Warm updates h from a committed row.
func (h *Hot) Warm(r *machine.Row) {
	h.Credential = r.Credential
	h.body = r.Reported.Digest
	h.interval = r.Reported.Interval
	h.instance = padded(r.Reported.Instance)
	h.said = r.Reported.Said != ""
	if h.two && !r.CloneSuspected {
		h.clones = machine.CloneDetector{}
	}

	h.two = r.CloneSuspected
	h.logs, h.Rotate = milli(r.Asked.Logs), milli(r.Asked.Rotate)
	h.probe, h.logLines = milli(r.Asked.Probe), int32(r.Asked.LogLines)
	h.Staged = milli(r.StagedAt)
	h.gate = r.Gate
	h.url = int32(r.Versions.URL)
	h.trust = int32(r.Versions.Trust)

	h.Until = 0
	if r.Credential.Keys.Mtls && r.Deleted == nil {
		h.Until = milli(r.CertifiedTo)
	}
}

// Recall fills in the fields of r that are kept in h rather than in the stored record.
func (h *Hot) Recall(r *machine.Row) {
	r.Waiting, r.Claimed = int(h.Orders.Waiting), int(h.Orders.Claimed)
	if h.behind != 0 {
		r.BehindAt = time.UnixMilli(h.behind).UTC()
	}
	if h.barred != 0 {
		r.BarredAt = time.UnixMilli(h.barred).UTC()
	}
}

// Kinds lists the kinds of material for which the store tracks usage. The order is part of the storage format.
var Kinds = []string{wire.MaterialGate, wire.MaterialURL, wire.MaterialTrust}

// LazyWrite describes what a store must record about a request, besides its time. A crash may lose this data.
type LazyWrite struct {
	UpdatesLastCheckIn bool    // the request updates the time of the machine's last check-in
	Used               [3]bool // the machine used the retiring version of a material; indexed like Kinds
}

// recordCheckIn fills in the lazy write for a check-in that was accepted and arrived in order.
func (t *LazyWrite) recordCheckIn(versions machine.Versions, c *machine.CheckIn) {
	t.UpdatesLastCheckIn = true
	t.Used[1] = c.Wanted.URL != 0 && versions.URL != c.Wanted.URL && versions.URL >= c.RollingBack.URL
	t.Used[2] = c.Wanted.Trust != 0 && versions.Trust != c.Wanted.Trust && versions.Trust >= c.RollingBack.Trust
}

// CheckIn answers the check-ins that change no row: plain, short and refused ones. For any other check-in, "done" is
// false, and the caller must pass c to Ledger.ApplyCheckIn.
func (h *Hot) CheckIn(c *store.CheckIn) (out store.CheckInResult, lazy LazyWrite, done bool, err error) {
	out = store.CheckInResult{
		Validity:   c.Presented.Judge(&h.Credential),
		Generation: h.Credential.Generation,
		Asked:      h.asked(),
		Toward:     h.Credential.Keys.Toward,
		Orders:     h.Orders.Announce && !h.two,
		Interval:   h.interval,
	}

	lazy = h.refused(out.Validity, c.At)
	lazy.Used[0] = c.Retiring && (accepted(out.Validity) || out.Validity == machinecred.Behind)
	if !accepted(out.Validity) {
		return out, lazy, true, nil
	}

	clones := h.clones
	c.Two = clones.Observe(c.Mark.Instance, c.Mark.LastMark, c.GivenMark()) && !h.two
	plain := out.Validity == machinecred.Current && h.Credential.Proven && !c.Two &&
		h.said && h.instance == padded(c.Mark.Instance) && c.HasBody(h.body) && h.gate == c.Gate
	if c.Short && !plain {
		// Leave h.clones as it is. Otherwise, the full check-in would look like a repetition and reveal no clone.
		out.NeedFull = true
		return out, lazy, true, nil
	}

	h.clones = clones
	if !plain {
		err = h.charge(machine.CostWrite, out.Validity, c.MinInterval, c.At)
		lazy.UpdatesLastCheckIn = err != nil // a machine whose check-in is refused by the rate limit still counts as present
		return out, lazy, err != nil, err
	}

	out.Versions = machine.Versions{URL: int64(h.url), Trust: int64(h.trust)}
	if !h.Sequence.Late(c.Mark.Instance, c.Mark.Seq) {
		lazy.recordCheckIn(out.Versions, &c.CheckIn)
	}

	return out, lazy, true, nil
}

// refused records when a machine presented an old secret, or a secret instead of the required certificate.
func (h *Hot) refused(validity machinecred.Validity, at time.Time) LazyWrite {
	switch validity {
	case machinecred.Behind:
		h.behind = milli(at)
	case machinecred.Barred:
		h.barred = milli(at)
	}
	// Record a deleted machine's check-in too, so that its tombstone does not expire while it still sends check-ins.
	return LazyWrite{UpdatesLastCheckIn: validity == machinecred.Revoked}
}

// charge charges an authenticated request to the machine's rate limit.
func (h *Hot) charge(p machine.Cost, validity machinecred.Validity, minInterval time.Duration, at time.Time) error {
	if validity == machinecred.Next {
		p += machine.CostCredential
	}
	return limit(h.rateLimiter.Charge(p, minInterval, at))
}

func limit(wait time.Duration) error {
	if wait > 0 {
		return &store.LimitError{Wait: wait}
	}
	return nil
}

// Holds returns the version of the given material that the machine last presented.
func (h *Hot) Holds(kind string) int64 {
	switch kind {
	case wire.MaterialURL:
		return int64(h.url)
	case wire.MaterialTrust:
		return int64(h.trust)
	}
	return h.gate
}

func (h *Hot) asked() machine.Asked {
	var a machine.Asked
	if h.logs != 0 {
		a.Logs, a.LogLines = time.UnixMilli(h.logs).UTC(), int(h.logLines)
	}
	if h.probe != 0 {
		a.Probe = time.UnixMilli(h.probe).UTC()
	}
	if h.Rotate != 0 {
		a.Rotate = time.UnixMilli(h.Rotate).UTC()
	}
	return a
}

func padded(instance string) (p [32]byte) {
	copy(p[:], instance)
	return p
}

func milli(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMilli()
}
