package install

import (
	"context"

	"fleet.example/fleet/core/ssh"
)

// keepLogin stores the variables, the umask and the limits of this SSH login for the machine's orders.
// The agent works without them, so a failure on the machine is only a note for the person.
func (r *run) keepLogin(ctx context.Context) (note string, err error) {
	res, err := r.conn.Run(ctx, ssh.Script{Args: []string{r.dirs.Data, r.version}, Body: `exec "$1/versions/$2/agentd" login --keep --process $$ --data "$1"`})
	if err != nil || res.LoginErr() == nil {
		return "", err
	}
	return "orders do not get the variables of this login: " + res.LoginErr().Error(), nil
}
