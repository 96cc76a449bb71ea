package shim

import (
	"crypto/rand"
	"time"

	"fleet.example/fleet/core/protocol/packed"
	"fleet.example/fleet/core/protocol/stripe"
	"fleet.example/fleet/core/protocol/wire/frame"
)

// heldBytesPerLane is how much output a session may hold in memory for each lane of its client. agentd limits the lanes.
const heldBytesPerLane = 3 << 20

// offerBulkFeatures lets a distant client compress and add lanes. A terminal gets neither: the sizes of its compressed frames
// would say too much about what is typed.
func (c *conn) offerBulkFeatures(r *frame.Reader, answer *frame.AttachedAnswer) (packer *packed.Writer) {
	stream, isHandedOver := c.nc.(*stripe.Conn)
	if !isHandedOver || answer.HasPTY || c.attachRequest.RoundTripMs <= 0 {
		return nil
	}

	c.outputWindow.RoundTrip = time.Duration(c.attachRequest.RoundTripMs) * time.Millisecond
	answer.LanesID = rand.Text()
	c.session.stripedStreams.Add(answer.LanesID, stream)

	answer.Packs = true
	packed.Accept(r)
	return packed.NewWriter()
}

// resizeHeldOutput lets the output in memory follow the speed of a client with lanes, which it would otherwise limit.
func (c *conn) resizeHeldOutput(acknowledged int64) {
	stream, isHandedOver := c.nc.(*stripe.Conn)
	if !isHandedOver || c.outputWindow.RoundTrip == 0 || !IsStartingProgram(c.attachRequest, c.session.cfg.ID) {
		return
	}

	wanted := c.outputWindow.Acknowledge(min(acknowledged, c.session.cfg.OutputLimitBytes))
	if lanes := int64(stream.Lanes()); lanes > 1 {
		c.session.spool.GrowHold(min(wanted, lanes*heldBytesPerLane))
	} else {
		c.session.spool.GrowHold(0)
	}
}
