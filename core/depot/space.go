package depot

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"

	"fleet.example/fleet/core/secret"
)

// The HTTP paths with which a person manages the space of the built-in depot.
const (
	// PathUsage says how full the depot is (GET, answered with Usage).
	PathUsage = "/v1/usage"
	// PathSlots, followed by a slot's name, removes the slot (DELETE, with the token of its Receipt).
	PathSlots = "/v1/slots/"
)

// ErrTooOld means that the built-in depot does not know PathUsage and PathSlots.
var ErrTooOld = errors.New("depotd is too old to free files or to say how full it is; update the package fleet-plane on its host")

// Usage says how full the built-in depot is.
type Usage struct {
	UsedBytes int64 `json:"used_bytes"`
	// LimitBytes is the depot's limit, or less if its disk has no room for that.
	LimitBytes int64 `json:"limit_bytes"`
	// FilesLimitBytes is the value of UsedBytes from which the depot accepts only output.
	FilesLimitBytes int64 `json:"files_limit_bytes"`
}

// Percent returns how much of the limit is used.
func (u Usage) Percent() int { return int(100 * float64(u.UsedBytes) / float64(u.LimitBytes)) }

// Usage asks the depot how full it is.
func (b BuiltIn) Usage(ctx context.Context) (u Usage, err error) {
	text, err := b.manage(ctx, request{method: http.MethodGet, path: PathUsage, limit: maxText})
	if err == nil && (json.Unmarshal(text, &u) != nil || u.LimitBytes <= 0 || u.UsedBytes < 0) {
		err = errors.New("the answer of the depot does not say how full it is")
	}
	return u, err
}

// Receipt is the right to remove a slot. It stays on the person's computer. The token that writes to a slot does not
// remove it, so a machine can neither take back its output nor renew its limit.
type Receipt struct {
	Slot  string
	Token secret.Text
}

// RemovalOf returns what stands for the name of a slot in the token of its Receipt.
func RemovalOf(slot string) string { return "remove " + slot }

// ReceiptFor returns the receipt for a slot. Only the built-in depot gives one.
func ReceiptFor(room Reservation, slot Slot) (r Receipt, given bool) {
	builtIn, given := room.(*builtInRoom)
	if !given {
		return r, false
	}
	return Receipt{slot.name, builtIn.room.token(RemovalOf(slot.name))}, true
}

// Free removes a slot. It is safe to repeat.
func (b BuiltIn) Free(ctx context.Context, r Receipt) error {
	header := http.Header{"Authorization": {"Bearer " + r.Token.Reveal()}}
	_, err := b.manage(ctx, request{method: http.MethodDelete, path: PathSlots + r.Slot, header: header, limit: maxText})
	return err
}

func (b BuiltIn) manage(ctx context.Context, r request) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, ReserveWithin)
	defer cancel()
	text, err := b.do(ctx, r)
	if missing(err) {
		return nil, ErrTooOld
	}
	return text, err
}
