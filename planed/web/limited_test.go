package web

import (
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestLimitedKeyOpensOnlyStatusPages(t *testing.T) { // R46
	limited := signedInUser{Role: wire.RoleLimited}
	member := signedInUser{Role: wire.RoleMember}
	for page, want := range map[string]bool{"/": true, "/machines/web": true, pathSignOut: true, "/audit": false, "/approve": false} {
		if limited.mayOpenPage(page) != want || !member.mayOpenPage(page) {
			t.Errorf("%s: got %t for a limited key, %t for a member", page, limited.mayOpenPage(page), member.mayOpenPage(page))
		}
	}
}
