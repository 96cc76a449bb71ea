package order

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"fleet.example/fleet/core/protocol/wire"
)

// model simulates a plane with one machine. Answers get lost, and some requests arrive again later.
type model struct {
	*rapid.T
	now    time.Time
	orders []*Order
	locked bool

	// The fields below belong to the machine. journal maps each order that the machine started to its state. A "!" is
	// appended to the state once the plane has confirmed it.
	journal map[string]string
	late    []func() // requests that arrive again later
	events  []string
}

func (m *model) note(format string, args ...any) {
	m.events = append(m.events, fmt.Sprintf(format, args...))
}

// request sends a request to the plane. It returns false if the answer was lost. Messages get lost
// or arrive late only if faults is true.
func (m *model) request(faults bool, handle func()) bool {
	if !faults {
		handle()
		return true
	}

	switch rapid.IntRange(0, 9).Draw(m.T, "fault") {
	case 0: // the request was lost, and possibly arrives later
		m.late = append(m.late, handle)
		return false
	case 1:
		handle()
		return false
	case 2:
		m.late = append(m.late, handle)
	}

	handle()
	return true
}

func (m *model) find(id string) *Order {
	return m.orders[slices.IndexFunc(m.orders, func(o *Order) bool { return o.ID == id })]
}

// claim does what a store does when the machine claims an order.
func (m *model) claim(have []string) *Order {
	var queue []QueueEntry
	for _, o := range m.orders {
		if o.StateAt(m.now) == wire.OrderExpired && !o.Ended() {
			o.Expire(m.now)
		}
		if !o.Ended() {
			queue = append(queue, o.QueueEntry())
		}
	}

	for {
		i := NextToDeliver(queue, Claim{HeldOrderIDs: have, MachineIdle: len(have) == 0}, m.now)
		if i < 0 {
			return nil
		}
		o := m.find(queue[i].ID)
		if !m.locked {
			o.MarkClaimed(m.now)
			return o
		}
		o.EndAsCancelled(wire.OrderPersonLocked, "plane", m.now)
		queue = slices.Delete(queue, i, i+1)
	}
}

func (m *model) report(faults bool, id string, r wire.OrderReport) bool {
	m.note("the machine reports that %s is %s", id, r.State)
	return m.request(faults, func() { m.find(id).ApplyReport(&r, m.now) })
}

// exchange does what agentd does after a check-in: it reports the states of its orders, and claims and
// starts the next one.
func (m *model) exchange(faults bool) {
	exit := 0
	for id, state := range m.journal {
		switch {
		case state == wire.OrderRunning:
			m.report(faults, id, wire.OrderReport{State: state})
		case state == wire.OrderDone && m.report(faults, id, wire.OrderReport{State: state, ExitCode: &exit}):
			m.journal[id] += "!"
		}
	}

	var have []string
	for id, state := range m.journal {
		if !strings.HasSuffix(state, "!") {
			have = append(have, id)
		}
	}

	var got *Order
	var claims int64
	if !m.request(faults, func() {
		if o := m.claim(have); o != nil {
			got, claims = o, o.TotalClaims
		}
	}) || got == nil {
		return
	}

	id, mood := got.ID, 9
	if faults {
		mood = rapid.IntRange(0, 4).Draw(m.T, "mood")
	}

	switch state := m.journal[id]; {
	case state != "":
		m.note("the machine gets %s again", id)
		m.journal[id] = strings.TrimSuffix(state, "!")
	case !m.now.Before(got.ExpiresAt):
		m.report(faults, id, wire.OrderReport{State: wire.OrderRefused, ClaimNumber: claims, Code: wire.OrderExpiredCode})
	case mood == 0:
		m.report(faults, id, wire.OrderReport{State: wire.OrderWaiting, ClaimNumber: claims, Code: "disk_floor"})
	case mood == 1:
		// The machine does not record this refusal in its journal. If the report gets lost, the plane hands out the
		// order again. The machine may then start it, as it would if a person had added the signer in the meantime.
		m.report(faults, id, wire.OrderReport{State: wire.OrderRefused, ClaimNumber: claims, Code: wire.OrderSignerUnknown})
	default:
		m.note("the machine starts %s", id)
		m.journal[id] = wire.OrderRunning
	}
}

// Messages get lost or arrive late. In the end, the plane and the machine must nevertheless agree:
// an order that the machine started is done, and every other order has ended without a result.
func TestPlaneAndMachineAgreeOnEveryOrder(t *testing.T) { // R38
	rapid.Check(t, func(rt *rapid.T) {
		m := &model{T: rt, now: now, journal: map[string]string{}}
		finish := func() {
			for id, state := range m.journal {
				if state == wire.OrderRunning {
					m.journal[id] = wire.OrderDone
				}
			}
		}

		for range rapid.IntRange(1, 40).Draw(rt, "steps") {
			m.now = m.now.Add(time.Minute)
			switch rapid.IntRange(0, 7).Draw(rt, "step") {
			case 0, 1:
				o := example(uint64(len(m.orders)))
				o.ExpiresAt = m.now.Add(10 * time.Minute)
				m.orders = append(m.orders, o)
			case 2:
				finish()
			case 3:
				if len(m.late) > 0 {
					m.note("a request arrives late")
					m.late[0]()
					m.late = m.late[1:]
				}
			case 4:
				if len(m.orders) > 0 {
					o := rapid.SampledFrom(m.orders).Draw(rt, "order")
					_, err := o.Cancel(mo, "", rapid.Bool().Draw(rt, "silent"), m.now)
					m.note("a person cancels %s: %v", o.ID, err)
				}
			case 5:
				m.locked = rapid.Bool().Draw(rt, "locked")
			default:
				m.exchange(true)
			}
		}

		for _, late := range m.late {
			late()
		}

		for range 3 * (len(m.orders) + 1) { // each exchange hands out at most one order
			m.now = m.now.Add(time.Minute)
			finish()
			m.exchange(false)
		}

		for _, o := range m.orders {
			if started := m.journal[o.ID] != ""; !o.Ended() || started != (o.State == wire.OrderDone) {
				rt.Fatalf("%s is %s for the plane and %q for the machine\n%s", o.ID, o.State, m.journal[o.ID], strings.Join(m.events, "\n"))
			}
		}
	})
}
