package install

import (
	"context"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

// planeOfDana is a plane on which dana owns every machine.
type planeOfDana struct{ Plane }

func (planeOfDana) Machine(context.Context, string) (wire.Machine, error) {
	return wire.Machine{Owner: "dana"}, nil
}

func TestUninstallChecksOwnerFirst(t *testing.T) {
	for _, x := range []struct {
		name, role string
		allowed    bool
	}{{"dana", wire.RoleMember, true}, {"mo", wire.RoleOwner, true}, {"mo", wire.RoleMember, false}} {
		me := func(context.Context) (wire.Whoami, error) { return wire.Whoami{Name: x.name, Role: x.role}, nil }
		op := &uninstaller{linkedMachine: &linkedMachine{env: &Env{Plane: planeOfDana{}, Whoami: me}}}
		if err := op.checkMayDelete(t.Context(), nil); (err == nil) != x.allowed {
			t.Errorf("%+v: got %v", x, err)
		}
	}
}
