package wire

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"time"
)

// SchemaStopText is the schema of OrderStop.
const SchemaStopText = "fleet.stop-text/v1"

// MaxSealedStop is the maximum size of an encrypted OrderStop, in bytes.
const MaxSealedStop = 8 << 10

// OrderStop asks a machine to end an order. It is signed and encrypted like the order itself, so the plane cannot end
// an order by itself (R37). If the machine has not started the order, it never starts it.
type OrderStop struct {
	Schema   string     `json:"schema"`
	OrderID  string     `json:"order"` // the ID of the order
	Machine  string     `json:"machine"`
	Audience string     `json:"audience"` // as in Order
	SignedAt HashedTime `json:"signed_at"`
}

var errStop = errors.New("it is not a valid stop request")

// TextToSign returns the text that the person signs.
func (s *OrderStop) TextToSign() ([]byte, error) {
	if err := s.check(); err != nil {
		return nil, err
	}
	b, err := json.Marshal(s)
	return append(b, '\n'), err
}

// ParseOrderStop parses and validates the text of an OrderStop. It rejects unknown fields.
func ParseOrderStop(text []byte) (*OrderStop, error) {
	if len(text) > MaxSealedStop {
		return nil, errStop
	}

	var s OrderStop
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if d.Decode(&s) != nil {
		return nil, errStop
	}

	if _, err := d.Token(); err != io.EOF {
		return nil, errStop
	}

	return &s, s.check()
}

func (s *OrderStop) check() error {
	hasTarget := IsOrderID(s.OrderID) && IsMachineID(s.Machine) && s.Audience != ""
	if s.Schema != SchemaStopText || !hasTarget || s.SignedAt.IsZero() {
		return errStop
	}
	return nil
}

// AppliesTo reports whether the stop applies to an order with its ID that was signed at this time. An ID can be used again
// after a month, and an old stop must not end the new order. The clocks of the two signers may differ by
// MaxOrderClockAhead.
func (s *OrderStop) AppliesTo(orderSignedAt time.Time) bool {
	return !orderSignedAt.After(s.SignedAt.Add(MaxOrderClockAhead))
}

// SealedStop is an encrypted OrderStop.
type SealedStop struct {
	MachineID string `json:"machine,omitempty"` // omitted in an OrderOffer
	OrderID   string `json:"order"`
	Sealed    []byte `json:"sealed"`
}

// StopSubmissions asks the plane to pass stops on to their machines. A stop replaces an earlier one for the same
// order. If the order is waiting, the plane cancels it instead.
type StopSubmissions struct {
	Stops []SealedStop `json:"stops"`
}

// StopsSubmitted answers StopSubmissions.
type StopsSubmitted struct {
	Results []OrderResult `json:"results"` // one for each stop, in the same sequence
}

// MaxStops is the maximum length of OrderOffer.Stops and of OrderClaim.StopReceipts.
const MaxStops = 8

// StopReceipt tells the plane that a machine has handled a stop, so that the plane does not send it again.
type StopReceipt struct {
	OrderID string `json:"order"`
	// SealedStopDigest is the SHA-256 of SealedStop.Sealed in hexadecimal. The plane ignores a receipt for a stop that it has
	// replaced since.
	SealedStopDigest string `json:"digest"`
	// RefusedReason is empty if the machine obeys the stop, and otherwise a code such as OrderSignerUnknown.
	RefusedReason string `json:"refused,omitempty"`
}

// OrderCancelNotice tells an agent, over its socket, never to start an order that a person has cancelled at the plane.
type OrderCancelNotice struct {
	OrderID string `json:"order"`
	// CancelledAt is the time on the person's computer. An order with the same ID that is signed later can still run.
	CancelledAt Time `json:"at"`
}
