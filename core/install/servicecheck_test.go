package install

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestSELinuxProblemsAreNamed(t *testing.T) {
	const free, program, unlabeled = "unconfined_u:unconfined_r:unconfined_t:s0", "system_u:object_r:bin_t:s0", "system_u:object_r:unlabeled_t:s0"
	for _, c := range []struct{ login, env, scope, status, wantText string }{
		{free, program, "system", wire.StepOK, "unconfined"},
		{free, unlabeled, "user", wire.StepOK, "unconfined"},
		{free, unlabeled, "system", wire.StepWarn, "unlabeled_t"},
		{"staff_u:staff_r:staff_t:s0", program, "system", wire.StepWarn, "confines the account as staff_u"},
	} {
		if status, detail, _ := judgeSELinux(c.login, c.env, c.scope); status != c.status || !strings.Contains(detail, c.wantText) {
			t.Errorf("%v: judgeSELinux(c.login, c.env, c.scope): got status %s, detail %s; want status %v and detail containing %q",
				c, status, detail, c.status, c.wantText)
		}
	}
}
