package gatetoken

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/planed/rotation"
)

// TokenPool atomically updates the plane's own copy of its tokens, and returns the result. The callback reports whether
// it changed the list. Replicas keep the pool in their database.
type TokenPool func(ctx context.Context, change func(*[]wire.CredentialGate) bool) ([]wire.CredentialGate, error)

const maxPoolFile = 64 << 10

// FilePool returns the pool of a plane without replicas: a private file with one token per line. It skips damaged
// lines, which the next update replaces with the tokens in use. It is not safe for concurrent use.
func FilePool(path string) TokenPool {
	return func(_ context.Context, change func(*[]wire.CredentialGate) bool) (values []wire.CredentialGate, _ error) {
		text, err := durable.ReadUserSecretFile(path, maxPoolFile)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("cannot read the plane's copy of the gate token: %w", err)
		}

		for line := range bytes.Lines(text) {
			if v, err := wire.ParseGateFile(string(line)); err == nil {
				values = append(values, v)
			}
		}

		if !change(&values) {
			return values, nil
		}

		text = nil
		for _, v := range values {
			text = append(text, v.FileContent()...)
		}

		if err := durable.WriteFile(path, text, 0o600); err != nil {
			return nil, fmt.Errorf("cannot write the plane's copy of the gate token: %w", err)
		}

		return values, nil
	}
}

// addAndPrune adds tokens to the pool, removes the retired ones, and returns the pool. The state may be stale, because
// a retired version never becomes valid again.
func (p TokenPool) addAndPrune(ctx context.Context, s rotation.State, add []*token) (pool []*token, err error) {
	values, err := p(ctx, func(values *[]wire.CredentialGate) bool {
		before := slices.Clone(*values)
		for _, t := range add {
			if !slices.Contains(*values, t.toWire()) {
				*values = append(*values, t.toWire())
			}
		}
		*values = slices.DeleteFunc(*values, func(v wire.CredentialGate) bool { return isRetired(s, tokenOf(v)) })
		return !slices.Equal(before, *values)
	})

	for _, v := range values {
		pool = append(pool, tokenOf(v))
	}

	return pool, err
}

// addIfAbsent adds t to the pool unless the pool already contains its version. It returns the pool's token.
func (p TokenPool) addIfAbsent(ctx context.Context, t *token) (chosen *token, err error) {
	_, err = p(ctx, func(values *[]wire.CredentialGate) bool {
		if i := slices.IndexFunc(*values, func(v wire.CredentialGate) bool { return v.Version == t.version }); i >= 0 {
			chosen = tokenOf((*values)[i])
			return false
		}
		chosen = t
		*values = append(*values, t.toWire())
		return true
	})
	return chosen, err
}

func tokenOf(v wire.CredentialGate) *token { return &token{v.Version, secret.FromString(v.Value)} }
