package activitylog

import (
	"context"
	"reflect"
	"slices"

	"fleet.example/fleet/core/protocol/wire"
)

// AddSignerChanges records each key that was added or removed, or has other rights.
func (r *Recorder) AddSignerChanges(ctx context.Context, before, after []wire.Signer) {
	for _, key := range after {
		switch i := indexOfKey(before, key); {
		case i < 0:
			r.AddSignerAction(ctx, "add", key)
		case !reflect.DeepEqual(before[i], key):
			r.AddSignerAction(ctx, "change", key)
		}
	}

	for _, key := range before {
		if indexOfKey(after, key) < 0 {
			r.AddSignerAction(ctx, "remove", key)
		}
	}
}

// AddSignerAction records an operation on one key.
func (r *Recorder) AddSignerAction(ctx context.Context, verb string, key wire.Signer) {
	r.Add(ctx, wire.Activity{
		Kind:   wire.ActivitySigners,
		Argv:   []string{verb, key.Fingerprint, string(key.Kind()), truncateName(key.Comment)},
		Result: ResultText(true),
	})
}

func indexOfKey(keys []wire.Signer, key wire.Signer) int {
	return slices.IndexFunc(keys, func(other wire.Signer) bool { return other.Fingerprint == key.Fingerprint })
}
