package install

import (
	"context"

	"fleet.example/fleet/core/ssh"
)

// keepLogin saves this SSH login's environment, umask and resource limits, so that orders run with the same
// settings. The agent works without these settings, so a failure on the machine produces a note instead of an
// error.
func (r *run) keepLogin(ctx context.Context) (note string, err error) {
	res, err := r.conn.Run(ctx, ssh.Script{Args: []string{r.dirs.Data, r.version}, Body: `exec "$1/versions/$2/agentd" login --keep --process $$ --data "$1"`})
	if err != nil || res.LoginErr() == nil {
		return "", err
	}
	return "cannot save the environment variables of this SSH login, so orders will not get them: " + res.LoginErr().Error(), nil
}
