package gatetoken

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/rotation"
)

// SharedSetting implements rotation.SharedSetting and rotation.Follower for a Gate.
//
// Invariant: the plane never loses a token that the rotation state accepts, whatever happens to the token files.
// A token is in the pool before its digest is in the state, and stays there until it is retired.
//
// The state decides which tokens exist, and the files are rewritten to match. The files override the state in only
// two cases: they contain a version that is new to the plane, or an operator swapped or removed current tokens
// outside a rotation and reloaded the plane.
type SharedSetting struct {
	*Gate
	Store     rotation.Store
	TokenPool TokenPool
	Log       hclog.Logger
	// IsReplica means that other processes may have changed the state while this one was stopped.
	IsReplica bool
	// TestTokenRefused sends a test request with the given token to the plane and reports whether the gate refused it.
	TestTokenRefused func(ctx context.Context, value string) (refused bool, err error)
}

var _ rotation.SharedSetting = SharedSetting{}

// isRetired reports whether the state has used up t's version, and has no further need for t.
func isRetired(s rotation.State, t *token) bool {
	unrecorded := s.Running() && s.Run.ToVersion == t.version && s.Run.ToDigest.IsZero()
	return t.version <= s.HighestVersion && !unrecorded && !slices.Contains(s.ValuesToKeep(), t.versionDigest())
}

// hasRetiredToken reports whether the files contain a token that an earlier rotation retired.
func (f FileTokens) hasRetiredToken(s rotation.State) bool {
	return slices.ContainsFunc(f.tokens(), func(t *token) bool {
		narrowing := s.Running() && t.version == s.RetiringVersion()
		return isRetired(s, t) && !narrowing
	})
}

// hasOnlyOldToken reports whether the files contain only the old token, although machines are already being given the new one.
func (f FileTokens) hasOnlyOldToken(s rotation.State) bool {
	return f.secondary == nil && f.primary.version == s.SecondaryVersion && s.SecondaryVersion < s.CurrentVersion
}

// hasVersionNewerThan reports whether the files contain a version newer than any that the rotation state has seen.
func (f FileTokens) hasVersionNewerThan(s rotation.State) bool {
	return slices.ContainsFunc(f.tokens(), func(t *token) bool { return t.version > s.HighestVersion })
}

// tokensRequiredByState picks the primary and secondary token for state s. ok is false if an accepted token is missing.
func tokensRequiredByState(s rotation.State, tokens []*token) (f FileTokens, ok bool) {
	for _, h := range s.ValuesToKeep() {
		i := slices.IndexFunc(tokens, func(t *token) bool { return t.versionDigest() == h })
		switch {
		case i < 0 && s.Accepts(h.Version, h.Digest):
			return f, false
		case i < 0:
		case f.primary == nil:
			f.primary = tokens[i]
		default:
			f.secondary = tokens[i]
		}
	}

	return f, f.primary != nil
}

// tokensToAdopt returns the tokens that the state should adopt at a start or reload. The result is empty if all are retired.
func tokensToAdopt(s rotation.State, found FileTokens, pool []*token, edited bool) FileTokens {
	usable := found
	if found.secondary != nil && isRetired(s, found.secondary) {
		usable.secondary = nil
	}

	current, complete := tokensRequiredByState(s, pool)
	switch {
	case found.primary.version > s.HighestVersion:
		return usable
	case s.Running(), isRetired(s, found.primary): // the files cannot decide
	case !complete:
		return usable
	case found.hasOnlyOldToken(s):
	case usable.hasSameTokens(found) && (edited || found.hasVersionNewerThan(s)):
		return found
	}

	if complete {
		return current
	}
	if len(pool) == 0 {
		return FileTokens{}
	}

	// The store was restored from a backup whose token is gone. The newest token is the one that machines use.
	return FileTokens{primary: slices.MaxFunc(pool, func(a, b *token) int { return cmp.Compare(a.version, b.version) })}
}

// ReadLocalValues implements rotation.SharedSetting. If the files are outdated, it returns the plane's current tokens instead.
func (setting SharedSetting) ReadLocalValues() (primary rotation.VersionDigest, secondary *rotation.VersionDigest, hold func(), err error) {
	ctx := context.Background()
	found, err := setting.ReadFiles()
	if err != nil {
		return primary, nil, nil, err
	}

	s, err := setting.Store.RotationState(ctx, wire.MaterialGate)
	if err != nil {
		return primary, nil, nil, err
	}

	held := setting.loadedTokens()
	pool, err := setting.TokenPool.addAndPrune(ctx, s, append(held.tokens(), found.tokens()...))
	if err != nil {
		return primary, nil, nil, err
	}

	edited := setting.wasEditedExternally(s, found, held)
	use := tokensToAdopt(s, found, pool, edited)
	if use.primary == nil {
		return primary, nil, nil, fmt.Errorf(
			"version %d of the gate token in %s was retired, and the current one is lost; replace the file with one from planed gate new --version %d",
			found.primary.version, setting.primaryPath, s.HighestVersion+1)
	}

	setting.lastRevert.Store(nil)
	if edited && (found.hasRetiredToken(s) || found.hasOnlyOldToken(s)) {
		setting.warnFilesReverted(s, found)
	} else if !use.hasSameTokens(found) {
		setting.Log.Warn("the gate token files do not match the plane's rotation state; using the plane's own tokens",
			"found", found.primary.version, "current", s.TargetVersion())
	}

	primary, secondary = use.VersionDigests()
	return primary, secondary, func() { setting.SetLoadedTokens(found) }, nil
}

// wasEditedExternally reports whether someone other than the plane changed the files since it held their tokens.
func (setting SharedSetting) wasEditedExternally(s rotation.State, found, held FileTokens) bool {
	switch {
	case held.primary == nil: // the process is starting
		return !setting.IsReplica
	case found.hasSameTokens(held):
		return false
	case held.needsRewrite: // the plane could not write the files, so only the end of a manual rotation counts
		return found.secondary == nil && found.primary.version == max(s.CurrentVersion, s.SecondaryVersion)
	}
	return true
}

func (setting SharedSetting) warnFilesReverted(s rotation.State, found FileTokens) {
	if !setting.FilesRecentlyReverted() {
		message := "the gate token file was reverted to a retired version; keeping the current token"
		if found.primary != nil && found.primary.version == s.CurrentVersion && isRetired(s, found.primary) {
			message = "the gate token file has a new value under the current version; keeping the current token until the version is raised"
		}
		setting.Log.Warn(message, "file", setting.primaryPath, "found", found.primary.version,
			"current", s.TargetVersion(), "next_free_version", s.HighestVersion+1)
	}
	setting.lastRevert.Store(&fileRevert{at: time.Now(), highestVersion: s.HighestVersion})
}

// PrepareVersion implements rotation.SharedSetting. It prefers a token that an operator has put into the files. All replicas
// choose the token that reached the pool first.
func (setting SharedSetting) PrepareVersion(version int64) (rotation.VersionDigest, error) {
	found, err := setting.ReadFiles()
	if err != nil {
		return rotation.VersionDigest{}, err
	}

	made, err := setting.TokenPool.addIfAbsent(context.Background(), cmp.Or(found.byVersion(version), &token{version, secret.New(prefix)}))
	if err != nil {
		return rotation.VersionDigest{}, err
	}

	// Write the file now, so that a read-only directory stops the rotation while it can still be aborted.
	if found.byVersion(version) == nil && cmp.Or(found.secondary, made).version <= version {
		err = writeToken(setting.secondaryPath, made)
	}

	return made.versionDigest(), err
}

// FetchRequiredValues implements rotation.Follower. A plane that cannot write its files still accepts the right tokens.
// The write error surfaces later, when EraseAllExcept runs.
func (setting SharedSetting) FetchRequiredValues(ctx context.Context, s rotation.State) error {
	held := setting.loadedTokens()
	pool, err := setting.TokenPool.addAndPrune(ctx, s, held.tokens())
	if err != nil {
		return err
	}

	want, ok := tokensRequiredByState(s, pool)
	if !ok {
		return errors.New("no replica has shared the current gate token")
	}

	found, _ := setting.ReadFiles() // unreadable files count as empty
	reverted := !held.needsRewrite && !found.hasSameTokens(held) && found.hasRetiredToken(s)
	if reverted {
		setting.warnFilesReverted(s, found)
	} else if want.hasSameTokens(held) {
		return nil
	}

	if found.hasVersionNewerThan(s) {
		want.needsRewrite = true // an operator has added a new token, but has not reloaded the plane yet
	} else if err := setting.writeFiles(want); err != nil {
		setting.Log.Error("cannot write the gate token", "error", err.Error())
		want.needsRewrite = true
	}

	setting.SetLoadedTokens(want)
	return nil
}

// VerifyRefused verifies that the plane rejects a retired token by sending a test request with it. A token that has
// already been erased needs no test, because the plane accepts only tokens that it holds.
func (setting SharedSetting) VerifyRefused(ctx context.Context, retired int64) error {
	t := setting.loadedTokens().byVersion(retired)
	if t == nil {
		return nil
	}

	// First check that the current token is accepted. Otherwise, an outage in which the plane rejects every
	// token would pass this test.
	if good, ok := setting.TargetToken(); ok {
		refused, err := setting.TestTokenRefused(ctx, good.Value)
		if err != nil {
			return err
		}
		if refused {
			return fmt.Errorf("gate token version %d was unexpectedly rejected", good.Version)
		}
	}

	refused, err := setting.TestTokenRefused(ctx, t.value.Reveal())
	if err != nil {
		return err
	}
	if !refused {
		return fmt.Errorf("version %d is still accepted", retired)
	}

	return nil
}
