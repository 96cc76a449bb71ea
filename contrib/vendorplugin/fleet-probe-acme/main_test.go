package main

import (
	"testing"

	"fleet.example/fleet/plugins/sdk/sdktest"
)

func TestBlocksOnlyUnlicensedAcmeMachines(t *testing.T) {
	for _, c := range []struct {
		files map[string]string
		want  int
	}{
		{nil, 0},
		{map[string]string{product: ""}, 1},
		{map[string]string{product: "", licence: ""}, 1},
		{map[string]string{product: "", licence: "valid"}, 0},
	} {
		host := sdktest.NewHost()
		host.Files = c.files
		if found, err := (probe{}).Probe(t.Context(), host); err != nil || len(found) != c.want {
			t.Errorf("with %v: got %v, %v; want %d findings", c.files, found, err, c.want)
		}
	}
}
