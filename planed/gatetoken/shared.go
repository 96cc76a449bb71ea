package gatetoken

import (
	"context"
	"errors"
	"slices"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/planed/rotation"
)

// Shared keeps a replica's gate tokens in sync with the other replicas. Normally, the rotation state decides
// which tokens exist, and the token files are rewritten to match. The files override the state in only two
// cases: they contain a version that is new to the plane, or a person swapped or removed current tokens and
// sent SIGHUP. An outdated file therefore cannot end a rotation.
//
// Replicas exchange tokens through a shared list, called the pool. A token is always added to the pool before
// its digest is added to the state.
type Shared struct {
	Material
	Store rotation.Store
	Log   hclog.Logger
	// Pool updates the shared token list atomically and returns it. The callback reports whether it changed the
	// list.
	Pool func(ctx context.Context, change func(*[]wire.CredentialGate) bool) ([]wire.CredentialGate, error)
}

// exchange adds tokens to the pool, removes the retired ones, and returns the pool.
func (g Shared) exchange(ctx context.Context, s rotation.State, add ...*token) (pool []*token, err error) {
	values, err := g.Pool(ctx, func(values *[]wire.CredentialGate) bool {
		before := slices.Clone(*values)
		for _, t := range add {
			if t == nil {
				continue
			}
			if v := (wire.CredentialGate{Version: t.version, Value: t.value.Reveal()}); !slices.Contains(*values, v) {
				*values = append(*values, v)
			}
		}
		// It is safe to use s even if it is stale, because a retired version never becomes valid again.
		*values = slices.DeleteFunc(*values, func(v wire.CredentialGate) bool {
			unmade := s.Running() && s.Run.To == v.Version && s.Run.ToDigest.IsZero()
			return v.Version <= s.High && !unmade && !kept(s, &token{v.Version, secret.Of(v.Value)})
		})
		return !slices.Equal(before, *values)
	})
	for _, v := range values {
		pool = append(pool, &token{v.Version, secret.Of(v.Value)})
	}
	return pool, err
}

func kept(s rotation.State, t *token) bool { return slices.Contains(s.Kept(), t.holding()) }

// arrange picks the primary and secondary token for state s. ok is false if an accepted token is missing.
func arrange(s rotation.State, tokens []*token) (f Files, ok bool) {
	places := []**token{&f.primary, &f.secondary}
	for _, h := range s.Kept() {
		i := slices.IndexFunc(tokens, func(t *token) bool { return t.holding() == h })
		if i >= 0 {
			*places[0], places = tokens[i], places[1:]
		} else if s.Accepts(h.Version, h.Digest) {
			return f, false
		}
	}
	return f, f.primary != nil
}

func (f Files) same(other Files) bool {
	same := func(a, b *token) bool { return a == b || a != nil && b != nil && a.holding() == b.holding() }
	return same(f.primary, other.primary) && same(f.secondary, other.secondary)
}

// ahead reports whether the token files contain a version newer than any that the rotation state has seen.
func (f Files) ahead(s rotation.State) bool {
	return f.primary.version > s.High || f.secondary != nil && f.secondary.version > s.High
}

func (g *Gate) files() Files {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.loaded
}

// Load implements rotation.Material. If the files are outdated, it returns the plane's current tokens
// instead.
func (g Shared) Load() (primary rotation.Holding, secondary *rotation.Holding, hold func(), err error) {
	ctx := context.Background()
	found, err := g.Read()
	if err != nil {
		return primary, nil, nil, err
	}
	s, err := g.Store.RotationState(ctx, wire.MaterialGate)
	if err != nil {
		return primary, nil, nil, err
	}
	pool, err := g.exchange(ctx, s, found.primary, found.secondary)
	if err != nil {
		return primary, nil, nil, err
	}
	use, loaded := found, g.files()
	retired := found.secondary != nil && found.secondary.version <= s.High && !kept(s, found.secondary)
	// Decide whether a person edited the token files. Normally, any difference from the tokens in memory means an
	// edit. If this replica could not update its files (held.untidy), a difference is expected, so the files count as
	// edited only if they contain just the newest token.
	newest := found.secondary == nil && found.primary.version == max(s.Version, s.Second)
	edited := loaded.primary != nil && !found.same(loaded) && (!loaded.untidy || newest)
	switch current, ok := arrange(s, pool); {
	case !ok: // the pool is incomplete after a restore or a migration, so use the local files
	case found.primary.version > s.High:
		if retired {
			use.secondary = nil
		}
	case !s.Running() && kept(s, found.primary) && !retired && (edited || found.ahead(s)):
	case !found.same(current):
		g.Log.Warn("the gate token files of this replica do not match the plane's rotation state; using the tokens of the other replicas", "found", found.primary.version, "current", s.Target())
		use = current
	}
	primary, secondary = use.Holdings()
	return primary, secondary, func() { g.Hold(found) }, nil
}

// Make implements rotation.Material. All replicas choose the token that reached the pool first.
func (g Shared) Make(version int64) (rotation.Holding, error) {
	var made token
	_, err := g.Pool(context.Background(), func(values *[]wire.CredentialGate) bool {
		if i := slices.IndexFunc(*values, func(v wire.CredentialGate) bool { return v.Version == version }); i >= 0 {
			made = token{version, secret.Of((*values)[i].Value)}
			return false
		}
		made = token{version, secret.New(prefix)}
		*values = append(*values, wire.CredentialGate{Version: version, Value: made.value.Reveal()})
		return true
	})
	return made.holding(), err
}

// Follow implements rotation.Follower. A replica that cannot write its files still accepts the right tokens.
// The write error surfaces later, when Erase runs.
func (g Shared) Follow(ctx context.Context, s rotation.State) error {
	pool, err := g.exchange(ctx, s, g.tokens()...)
	if err != nil {
		return err
	}
	f, ok := arrange(s, pool)
	if !ok {
		return errors.New("no replica has shared the current gate token")
	}
	if f.same(g.files()) {
		return nil
	}
	if found, err := g.Read(); err == nil && found.ahead(s) {
		f.untidy = true // do not overwrite the files: an operator has added a new token but not yet sent SIGHUP
	} else if err := g.write(f); err != nil {
		g.Log.Error("cannot write the gate token", "error", explainReadOnly(err).Error())
		f.untidy = true
	}
	g.Hold(f)
	return nil
}

// write replaces the token files. A crash partway through leaves them outdated but readable.
func (g Shared) write(f Files) error {
	err := errors.Join(durable.Remove(g.secondary), durable.SweepFile(g.secondary), durable.SweepFile(g.primary))
	if err == nil {
		err = durable.WriteFile(g.primary, f.primary.line(), 0o600)
	}
	if err == nil && f.secondary != nil {
		err = durable.WriteFile(g.secondary, f.secondary.line(), 0o600)
	}
	return err
}
