package activitylog

import (
	"context"
	"reflect"
	"slices"

	"fleet.example/fleet/core/protocol/wire"
)

// AddSigners records each key that was added or removed, or has other rights.
func (r *Record) AddSigners(ctx context.Context, before, after []wire.Signer) {
	for _, key := range after {
		switch i := indexOfKey(before, key); {
		case i < 0:
			r.AddSigner(ctx, "add", key)
		case !reflect.DeepEqual(before[i], key):
			r.AddSigner(ctx, "change", key)
		}
	}

	for _, key := range before {
		if indexOfKey(after, key) < 0 {
			r.AddSigner(ctx, "remove", key)
		}
	}
}

// AddSigner records an operation on one key.
func (r *Record) AddSigner(ctx context.Context, verb string, key wire.Signer) {
	r.Add(ctx, wire.Activity{
		Kind:   wire.ActivitySigners,
		Argv:   []string{verb, key.Fingerprint, string(key.Kind()), shortName(key.Comment)},
		Result: Result(true),
	})
}

func indexOfKey(keys []wire.Signer, key wire.Signer) int {
	return slices.IndexFunc(keys, func(other wire.Signer) bool { return other.Fingerprint == key.Fingerprint })
}
