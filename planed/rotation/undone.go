package rotation

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/audit"
)

// UndoneRotations is what the audit log says about the rotations that a restored store is missing. Whether a retired value is
// valid again also depends on the plane's files, so State.AcceptsRetiredValue decides that after the plane has read them.
type UndoneRotations struct {
	HighestVersion int64 // the highest version in the log
	// ValidVersions lists the gate token versions that the log leaves valid. All others up to HighestVersion were retired.
	ValidVersions []int64
	// RetiredDigests lists the URLs or roots that were retired. Their versions prove nothing, because a plane numbers the
	// values in its files itself.
	RetiredDigests []secret.Digest
	RedoStarted    bool // the plane has started a gate rotation because of the restore
}

func (u *UndoneRotations) wasRetired(kind string, h VersionDigest) bool {
	if kind == wire.MaterialGate {
		return h.Version <= u.HighestVersion && !slices.Contains(u.ValidVersions, h.Version)
	}
	return slices.Contains(u.RetiredDigests, h.Digest)
}

// AcceptsRetiredValue reports whether the state accepts a value that was retired before a restore.
func (s *State) AcceptsRetiredValue() bool {
	return s.UndoneByRestore != nil && slices.ContainsFunc(s.ValuesToKeep(), func(h VersionDigest) bool {
		return s.Accepts(h.Version, h.Digest) && s.UndoneByRestore.wasRetired(s.Kind, h)
	})
}

// reconcileUndone keeps the log's versions from being reused, and forgets the log once no retired value is valid. Call it
// only after the files were adopted, which can contain one of those versions.
func (s *State) reconcileUndone() {
	if s.UndoneByRestore == nil {
		return
	}
	s.SkipPastVersion(s.UndoneByRestore.HighestVersion)
	if !s.AcceptsRetiredValue() {
		s.UndoneByRestore = nil
	}
}

// needsGateTokenRedo is true only for the gate token, because a user must sign a URL or root.
func (s *State) needsGateTokenRedo() bool {
	if s.Kind != wire.MaterialGate || s.Running() {
		return false
	}
	return s.AcceptsRetiredValue() && !s.UndoneByRestore.RedoStarted
}

// replaceRevivedToken starts the rotation that replaces a revived gate token. It does so once, so that an owner can abort it.
func (s *State) replaceRevivedToken(now time.Time) ([]audit.Event, error) {
	if !s.needsGateTokenRedo() {
		return nil, nil
	}
	s.UndoneByRestore.RedoStarted = true
	return s.Start(StartRequest{By: "local:restore"}, now)
}

// ReplayIntoUndone adds an audit entry about this material to s.UndoneByRestore. The entry must be newer than s.
func (s *State) ReplayIntoUndone(e wire.AuditEntry) {
	if s.UndoneByRestore == nil {
		s.UndoneByRestore = &UndoneRotations{}
	}

	u := s.UndoneByRestore
	for _, h := range s.ValuesToKeep() {
		if h.Version > u.HighestVersion {
			u.ValidVersions = append(u.ValidVersions, h.Version)
		}
	}

	number := func(key string) int64 {
		n, _ := strconv.ParseInt(e.Detail[key], 10, 64) // 0 if it is missing
		return n
	}

	u.HighestVersion = max(u.HighestVersion, s.HighestVersion, number("to"), number("version"), number("second"))
	switch step := strings.TrimPrefix(e.Action, "rotation."); step {
	case "start":
		if e.Detail["drill"] == "" { // an unfinished rotation is lost too, so treat its old version as retired
			u.ValidVersions, u.RedoStarted = nil, false
		}
		u.ValidVersions = append(u.ValidVersions, number("to"))
	case "back":
		u.ValidVersions = append(u.ValidVersions, number("to"))
	case "adopt", wire.RotationDone, wire.RotationAborted, wire.RotationDrilled:
		u.ValidVersions, u.RedoStarted = []int64{number("version"), number("second")}, false
		if s.Kind != wire.MaterialGate {
			s.retireAllButInUse(step, e.Detail["digest"])
		}
	}
}

// retireAllButInUse retires all known values except the one in use.
func (s *State) retireAllButInUse(step, inUse string) {
	u := s.UndoneByRestore
	current, err := secret.ParseDigest(inUse)
	if err != nil { // an older planed wrote the entry
		if step != wire.RotationAborted {
			u.RetiredDigests = append(u.RetiredDigests, s.Digest)
		}
		return
	}

	for _, h := range s.ValuesToKeep() {
		if !slices.Contains(u.RetiredDigests, h.Digest) {
			u.RetiredDigests = append(u.RetiredDigests, h.Digest)
		}
	}
	u.RetiredDigests = slices.DeleteFunc(u.RetiredDigests, func(d secret.Digest) bool { return d == current })
}
