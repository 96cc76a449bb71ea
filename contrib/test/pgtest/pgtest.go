// Package pgtest starts real PostgreSQL servers for tests and benchmarks, and simulates failures.
//
// A server has a directory and a password of its own, and listens only on 127.0.0.1. If root starts
// the server, it runs as the account nobody. When the process that started the server ends in any
// way, a watcher stops the server and removes its directory.
package pgtest

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"fleet.example/fleet/contrib/test/port"
)

const (
	operationTimeout = 2 * time.Minute // timeout for a start, a stop or a statement; allows for a busy computer
	nobody           = 65534
)

// ErrMissing means that PostgreSQL is not installed.
var ErrMissing = errors.New("PostgreSQL is not installed (Debian package postgresql)")

// Options are the settings of a server. The zero value suits tests.
type Options struct {
	// Fsync makes commits wait for the disk, as in production. Commits survive Server.Kill either way.
	Fsync bool
	// Settings are server parameters, such as "max_connections=20".
	Settings []string
	// Env contains additional environment variables of the server.
	Env []string
	// Parent is where the server's directory is created (default /tmp). The path must be
	// accessible to every account.
	Parent string
}

// Server is a PostgreSQL server. Kill, Restart and Close must not run concurrently with each other.
type Server struct {
	// Addr is the address of the server, as host:port. It stays the same after a restart.
	Addr string

	opts               Options
	bin, dir, password string
	databases          atomic.Int64
	process            *os.Process
	exited             chan struct{}
	watcher            *exec.Cmd
	lifeline           io.Closer // the watcher cleans up when this pipe closes
}

// Bin returns the directory of PostgreSQL's programs, such as pg_dump, or ErrMissing.
func Bin() (string, error) {
	if found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb"); len(found) > 0 {
		return filepath.Dir(found[len(found)-1]), nil
	}
	path, err := exec.LookPath("initdb")
	if err != nil {
		return "", ErrMissing
	}
	return filepath.Dir(path), nil
}

// Start creates and starts a server.
func Start(opts Options) (*Server, error) {
	return create(opts, rand.Text(), func(s *Server) error {
		file := filepath.Join(s.dir, "password") // in a private directory
		if err := errors.Join(os.WriteFile(file, []byte(s.password), 0o600), handOver(file)); err != nil {
			return err
		}

		if _, err := s.run("initdb", "", "--no-sync", "--username=postgres", "--pwfile="+file, "--auth=md5", "--encoding=UTF8", "--locale=C"); err != nil {
			return err
		}
		if err := s.Restart(); err != nil {
			return err
		}

		_, err := s.SQL("postgres", "CREATE ROLE fleet LOGIN PASSWORD '"+s.password+"'")
		return err
	})
}

// Standby starts a read-only copy that follows s by streaming replication. The replication is
// asynchronous, unless s has the setting synchronous_standby_names.
func (s *Server) Standby() (*Server, error) {
	return create(s.opts, s.password, func(standby *Server) error {
		_, primary, _ := net.SplitHostPort(s.Addr)
		if _, err := standby.run("pg_basebackup", "", "--port="+primary, "--pgdata=data",
			"--write-recovery-conf", "--checkpoint=fast", "--no-sync"); err != nil {
			return err
		}
		return standby.Restart()
	})
}

// Promote makes a standby accept writes, and waits until it does.
func (s *Server) Promote() error {
	_, err := s.run("pg_ctl", "", "promote", "--wait")
	return err
}

// create makes the directory and the watcher of a server, and then calls start.
func create(opts Options, password string, start func(*Server) error) (s *Server, err error) {
	s = &Server{opts: opts, password: password}
	if s.bin, err = Bin(); err != nil {
		return nil, err
	}

	if s.Addr, err = port.Reserve(); err != nil {
		return nil, err
	}
	if s.dir, err = os.MkdirTemp(cmp.Or(opts.Parent, "/tmp"), "pgtest"); err != nil {
		return nil, err
	}

	s.watcher = s.command(context.Background(), "/bin/sh", "-c", `read -r _; "$0/pg_ctl" stop -m immediate; rm -rf "$1"`, s.bin, s.dir)
	s.lifeline, err = s.watcher.StdinPipe()
	if err == nil {
		err = handOver(s.dir)
	}
	if err == nil {
		err = s.watcher.Start()
	}
	if err != nil {
		return nil, errors.Join(err, os.Remove(s.dir))
	}

	if err := start(s); err != nil {
		return nil, errors.Join(err, s.Close())
	}

	return s, nil
}

// handOver makes the server's account the owner of a file.
func handOver(path string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	return os.Chown(path, nobody, nobody)
}

// command returns a command that runs as the server's account, and connects as the superuser.
func (s *Server) command(ctx context.Context, path string, args ...string) *exec.Cmd {
	host, number, _ := net.SplitHostPort(s.Addr)
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Dir = s.dir
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "LC_ALL=C", "PGDATA=" + filepath.Join(s.dir, "data"),
		"PGHOST=" + host, "PGPORT=" + number, "PGUSER=postgres", "PGPASSWORD=" + s.password}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C must not end the watcher
	if os.Geteuid() == 0 {
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
	}
	return cmd
}

func (s *Server) run(program, input string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), operationTimeout)
	defer cancel()
	var stderr strings.Builder
	cmd := s.command(ctx, filepath.Join(s.bin, program), args...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(input), &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", program, err, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
}

// SQL runs statements in a database as the superuser. The result has one line for each row, with
// "|" between the columns.
func (s *Server) SQL(database, statements string) (string, error) {
	return s.run("psql", statements, "-XqAt", "--set=ON_ERROR_STOP=1", "--dbname="+database)
}

// Restart kills the server if it runs, starts it, and waits until it accepts connections.
func (s *Server) Restart() error {
	s.Kill()
	args := []string{"--listen_addresses=127.0.0.1", "--unix_socket_directories=", fmt.Sprint("--fsync=", s.opts.Fsync), "--max_connections=200"}
	for _, setting := range s.opts.Settings {
		args = append(args, "--"+setting)
	}

	log, err := os.OpenFile(filepath.Join(s.dir, "log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()

	cmd := s.command(context.Background(), filepath.Join(s.bin, "postgres"), args...)
	cmd.Env, cmd.Stderr = append(cmd.Env, s.opts.Env...), log
	if err := cmd.Start(); err != nil {
		return err
	}

	exited := make(chan struct{})
	s.process, s.exited = cmd.Process, exited
	go func() {
		cmd.Wait()
		close(exited)
	}()

	for deadline := time.Now().Add(operationTimeout); time.Now().Before(deadline); {
		select {
		case <-exited:
			return fmt.Errorf("PostgreSQL exited during startup: %s", s.Log())
		case <-time.After(50 * time.Millisecond):
		}
		if _, err = s.run("pg_isready", ""); err == nil {
			return nil
		}
	}

	return fmt.Errorf("PostgreSQL did not start within %v: %w: %s", operationTimeout, err, s.Log())
}

// Kill ends all processes of the server at once, without a checkpoint. The next start recovers as
// after a crash.
func (s *Server) Kill() {
	if s.process == nil {
		return
	}
	s.process.Signal(syscall.SIGQUIT)
	select {
	case <-s.exited:
	case <-time.After(operationTimeout):
		s.process.Kill()
	}
}

// Close kills the server and removes its files.
func (s *Server) Close() error {
	s.Kill()
	s.lifeline.Close()
	s.watcher.Wait()
	return os.RemoveAll(s.dir)
}

// PID returns the ID of the server's main process. All other server processes are its children.
func (s *Server) PID() int { return s.process.Pid }

// Log returns what the server has logged.
func (s *Server) Log() string {
	b, _ := os.ReadFile(filepath.Join(s.dir, "log"))
	return string(b)
}

// Database is a database owned by the role "fleet", which is not a superuser.
type Database struct {
	Server *Server
	Name   string
}

// CreateDatabase creates an empty database.
func (s *Server) CreateDatabase() (Database, error) {
	d := Database{s, fmt.Sprint("plane", s.databases.Add(1))}
	_, err := s.SQL("postgres", "CREATE DATABASE "+d.Name+" OWNER fleet")
	return d, err
}

// DSN returns the connection string of the database: a URL that ends with a query string. Addresses in
// "via", such as that of a Proxy, replace the address of the server.
func (d Database) DSN(via ...string) string {
	return fmt.Sprintf("postgres://fleet:%s@%s/%s?sslmode=disable", d.Server.password, cmp.Or(strings.Join(via, ","), d.Server.Addr), d.Name)
}

// SQL calls Server.SQL for this database.
func (d Database) SQL(statements string) (string, error) { return d.Server.SQL(d.Name, statements) }
