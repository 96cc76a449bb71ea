package depot

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"slices"

	"fleet.example/fleet/core/secret"
)

// The HTTP paths with which a person manages the space of the built-in depot.
const (
	// PathUsage says how full the depot is (GET, answered with Usage). The parameter "team" asks for that team's shares.
	PathUsage = "/v1/usage"
	// PathSlots, followed by a slot's name, removes the slot (DELETE, with its DeleteToken).
	PathSlots = "/v1/slots/"
)

// Usage says how full the built-in depot is.
type Usage struct {
	SpaceUsage
	// KeyShares has the limited keys of one team that can write.
	KeyShares []KeyQuotaUsage `json:"shares,omitempty"`
	// LowOnInodes means that the disk will soon refuse new files, however many bytes it has left.
	LowOnInodes bool `json:"low_on_inodes,omitempty"`
}

// KeyQuotaUsage says how full the part of one limited key is.
type KeyQuotaUsage struct {
	KeyFingerprint string `json:"key"`            // its fingerprint
	HolderName     string `json:"name,omitempty"` // of its holder; the depot leaves it empty
	SpaceUsage
	// DiskLimitBytes is set if the disk leaves less than LimitBytes for files. It does not make the quota count as nearly
	// full: on a small disk, a publisher keeps its spare versions until an upload is refused.
	DiskLimitBytes int64 `json:"disk_limit_bytes,omitempty"`
}

// UsageWithDiskLimit returns the share with the limit that applies to files. Output may exceed it.
func (u KeyQuotaUsage) UsageWithDiskLimit() SpaceUsage {
	if u.DiskLimitBytes > 0 {
		u.LimitBytes = u.DiskLimitBytes
	}
	return u.SpaceUsage
}

// SpaceUsage is the whole depot, or a share of it.
type SpaceUsage struct {
	UsedBytes int64 `json:"used_bytes"` // the space in use, in bytes
	// LimitBytes is the limit. For the whole depot, it is less if the disk has no room for that.
	LimitBytes int64 `json:"limit_bytes"`
	// FilesLimitBytes is the value of UsedBytes from which the depot accepts only output.
	FilesLimitBytes int64 `json:"files_limit_bytes"`
}

// nearlyFullPercent is below the percentage that needs attention, so that commands free space before a person must.
const nearlyFullPercent = 70

// UsedPercent returns how much of the limit is used.
func (s SpaceUsage) UsedPercent() int { return int(100 * float64(s.UsedBytes) / float64(s.LimitBytes)) }

// IsNearlyFull reports whether commands should free all that nothing needs.
func (s SpaceUsage) IsNearlyFull() bool { return s.UsedPercent() >= nearlyFullPercent }

func (s SpaceUsage) isInvalid() bool { return s.LimitBytes <= 0 || s.UsedBytes < 0 }

// Usage asks the depot how full it is. "team" is the ID of the team whose shares it adds, or empty.
func (b BuiltIn) Usage(ctx context.Context, team string) (u Usage, err error) {
	text, err := b.doSpaceRequest(ctx, request{method: http.MethodGet, path: PathUsage + "?team=" + url.QueryEscape(team), maxResponseBytes: 1 << 20})
	if err == nil && (json.Unmarshal(text, &u) != nil || u.isInvalid() || slices.ContainsFunc(u.KeyShares, KeyQuotaUsage.isInvalid)) {
		err = errors.New("the depot's response does not include its usage")
	}
	return u, err
}

// DeleteToken is the right to remove a slot. It stays on the person's computer. The token that writes to a slot does not
// remove it, so a machine can neither take back its output nor renew its limit.
type DeleteToken struct {
	Slot  string
	Token secret.Text
}

// DeleteTokenScope returns what stands for the name of a slot in its DeleteToken.
func DeleteTokenScope(slot string) string { return "remove " + slot }

// DeleteTokenFor returns the delete token for a slot. Only the built-in depot gives one.
func DeleteTokenFor(reservation Reservation, slot Slot) (r DeleteToken, given bool) {
	builtIn, given := reservation.(*builtInReservation)
	if !given {
		return r, false
	}
	return DeleteToken{slot.name, builtIn.signed.tokenForScope(DeleteTokenScope(slot.name))}, true
}

// DeleteSlot removes a slot. It is safe to repeat.
func (b BuiltIn) DeleteSlot(ctx context.Context, r DeleteToken) error {
	header := http.Header{"Authorization": {"Bearer " + r.Token.Reveal()}}
	_, err := b.doSpaceRequest(ctx, request{method: http.MethodDelete, path: PathSlots + r.Slot, header: header, maxResponseBytes: maxShortResponseBytes})
	return err
}

func (b BuiltIn) doSpaceRequest(ctx context.Context, r request) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, ReserveTimeout)
	defer cancel()
	return b.do(ctx, r)
}
