package localstate

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/core/system/durable"
)

const (
	// At most maxFurtherLogins reach a host in 30 seconds, where `ufw limit` allows five connections. The window is a little
	// longer, because a login arrives after it is counted.
	maxFurtherLogins   = 2
	furtherLoginWindow = 32 * time.Second

	// furtherLoginPause follows a failed further login. It outlasts the windows in which sshd and fail2ban count failures.
	furtherLoginPause = time.Hour
)

var errNoFurtherLogin = errors.New("no further login is allowed now")

// furtherLogin is an SSH login that only speeds up a stream.
type furtherLogin struct {
	Host   string    `json:"host"`
	At     time.Time `json:"at"`
	Failed bool      `json:"failed"`
}

func (l furtherLogin) isExpired() bool {
	age := time.Since(l.At).Abs() // a clock that was set back must not block logins for good
	if age > furtherLoginPause {
		return true
	}
	return !l.Failed && age > furtherLoginWindow
}

// ReserveFurtherLogin counts a further login to a host, or returns an error if none may begin now (R32). All processes and jobs of
// the account share the count.
func (d Dirs) ReserveFurtherLogin(ctx context.Context, host string) error {
	return d.recordFurtherLogin(ctx, furtherLogin{Host: host})
}

// PauseFurtherLogins makes ReserveFurtherLogin refuse the host for an hour.
func (d Dirs) PauseFurtherLogins(ctx context.Context, host string) error {
	return d.recordFurtherLogin(ctx, furtherLogin{Host: host, Failed: true})
}

func (d Dirs) recordFurtherLogin(ctx context.Context, login furtherLogin) error {
	dir, err := d.accountStateDir()
	if err != nil {
		return err
	}

	if jobs := filepath.Dir(filepath.Dir(dir)); filepath.Base(jobs) == "jobs" { // a job's mux knows only the job's directory
		dir = filepath.Dir(jobs)
	}

	var file struct {
		Logins []furtherLogin `json:"logins"`
	}
	return durable.UpdateJSON(ctx, filepath.Join(dir, "further-logins.json"), &file, func() error {
		file.Logins = slices.DeleteFunc(file.Logins, furtherLogin.isExpired)
		same := slices.DeleteFunc(slices.Clone(file.Logins), func(l furtherLogin) bool { return l.Host != login.Host })
		isPaused := slices.ContainsFunc(same, func(l furtherLogin) bool { return l.Failed })
		mustWait := isPaused || len(same) >= maxFurtherLogins
		if !login.Failed && mustWait {
			return errNoFurtherLogin
		}

		login.At = time.Now()
		file.Logins = append(file.Logins, login)
		return nil
	})
}
