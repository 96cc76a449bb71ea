package setup

import (
	"context"
	"fmt"
	"os/exec"
	"strings"

	"fleet.example/fleet/core/fault"
)

const (
	installNginx = "sharing a port between the depot and the plane requires nginx and its stream module; on Debian, run: apt install nginx libnginx-mod-stream"
	// A block "stream" must be outside of "http". Debian includes this directory there, after the module.
	nginxTopLevel = "/etc/nginx/modules-enabled"
	// A service may open 1,024 files, and each connection takes two. nginx's own worker_rlimit_nofile would be an error
	// beside an administrator's. Their override.conf is read after this file.
	nginxDropIn = "/etc/systemd/system/nginx.service.d/10-fleet.conf"
	nginxLimits = "# Written by planed setup. Each connected machine takes two files.\n[Service]\nLimitNOFILE=524288\n"
)

// nginxConfig takes the depot's name, the two inner addresses and the lines "listen".
const nginxConfig = `# Written by planed setup, which replaces this file. nginx reads the name that a client asks for, and passes TLS through.
stream {
    # The longest host name fits.
    map_hash_bucket_size 512;
    map $ssl_preread_server_name $fleet_server {
        hostnames;
        %s %s;
        default %s;
    }

    server {
%s        ssl_preread on;
        preread_timeout 10s;
        proxy_pass $fleet_server;
        # A machine keeps its connection between two checks, and so saves a handshake.
        proxy_timeout 65m;
    }
}
`

func nginxFile() string {
	if exists(nginxTopLevel) {
		return nginxTopLevel + "/90-fleet.conf"
	}
	return "/etc/nginx/fleet.conf"
}

func (l layout) forNginx() string {
	listen := fmt.Sprintf("        listen %s;\n", portOf(l.plane))
	if exists("/proc/net/if_inet6") {
		listen += fmt.Sprintf("        listen [::]:%s;\n", portOf(l.plane))
	}
	return fmt.Sprintf(nginxConfig, hostOf(l.depot), innerDepot, innerPlane, listen)
}

// checkNginx lets nginx judge its configuration together with ours, and then restores the file.
func (s *server) checkNginx(ctx context.Context) error {
	file := nginxFile()
	old, err := readFile(file)
	if err != nil {
		return err
	}

	if err := putFile(file, s.want.forNginx()); err != nil {
		return err
	}

	whole, refusal := run(ctx, "nginx", "-T")
	if err := putFile(file, old); err != nil {
		return err
	}
	if refusal != nil {
		return fault.New(fault.Failure, "nginx_refuses", "nginx rejected the configuration: %w", refusal).WithHint("%s", nginxHint(refusal.Error()))
	}
	if !strings.Contains(whole, "$fleet_server") { // the hint has a pattern, which also works while the file is missing
		return fault.New(fault.Failure, "nginx_refuses", "the nginx configuration does not include %s", file).
			WithHint("add this line at the end of /etc/nginx/nginx.conf, and run planed setup again: include %s*;", file)
	}

	return nil
}

// nginxHint returns the remedy for what nginx has said.
func nginxHint(refusal string) string {
	switch {
	case strings.Contains(refusal, `unknown directive "stream"`), strings.Contains(refusal, "ssl_preread"), strings.Contains(refusal, exec.ErrNotFound.Error()):
		return installNginx
	case strings.Contains(refusal, `"stream" directive is duplicate`):
		return "nginx allows only one stream block and already has one; remove it, or use a port in --depot-url that differs from the plane's"
	}
	return "fix the errors that nginx reports until nginx -t succeeds, then run planed setup again"
}

// leaveNginx frees the port that the servers no longer share.
func (s *server) leaveNginx(ctx context.Context) error {
	if !s.was.sharesPort() || s.want.sharesPort() || !exists(nginxFile()) {
		return nil
	}
	if err := putNginxLimits(ctx, ""); err != nil {
		return err
	}
	if err := putFile(nginxFile(), ""); err != nil {
		return err
	}

	s.Say("nginx", "removed %s", nginxFile())
	if !nginxUnit.active(ctx) {
		return nil
	}

	if err := nginxUnit.control(ctx, "reload"); err != nil {
		return err
	}

	return await(ctx, func() error { return tryListen(s.was.listeners()[nginxUnit]) })
}

func putNginxLimits(ctx context.Context, text string) error {
	if err := putFile(nginxDropIn, text); err != nil {
		return err
	}
	return reloadUnits(ctx)
}

// raiseRunningLimit lets an nginx that runs open as many files as it may, because a restart would cut off its other
// sites. The workers inherit the limit at the next reload.
func raiseRunningLimit(ctx context.Context) error {
	master := "--pid=" + nginxUnit.property(ctx, "MainPID")
	hard, err := run(ctx, "prlimit", master, "--nofile", "--noheadings", "--output=HARD")
	if err == nil {
		_, err = run(ctx, "prlimit", master, "--nofile="+hard+":")
	}
	return err
}

func (s *server) startNginx(ctx context.Context) error {
	if !s.want.sharesPort() {
		return nil
	}
	if err := putFile(nginxFile(), s.want.forNginx()); err != nil {
		return err
	}
	if err := putNginxLimits(ctx, nginxLimits); err != nil {
		return err
	}

	started, err := nginxUnit.start(ctx)
	if err == nil && !started {
		if err := raiseRunningLimit(ctx); err != nil {
			s.Say("nginx", "keeps its current open file limit until you run systemctl restart nginx: %s", err)
		}
		err = nginxUnit.control(ctx, "reload") // this keeps the open connections
	}
	if err != nil {
		return err
	}

	local := "127.0.0.1:" + portOf(s.want.plane)
	passes := func() error {
		if err := checkServer(ctx, local, s.want.plane, s.plane.CAPin); err != nil {
			return err
		}
		return checkServer(ctx, local, s.want.depot, s.depotPin)
	}

	if err := await(ctx, passes); err != nil {
		if isSELinuxEnforcing() { // by default, nginx may not connect to the inner ports
			return fault.Of(nginxUnit.failure(err)).
				WithHint("SELinux may be blocking nginx; run: sudo setsebool -P httpd_can_network_connect on\nthen run planed setup again")
		}
		return nginxUnit.failure(err)
	}

	s.Say("nginx", "forwards port %s to both services by host name, as configured in %s", portOf(s.want.plane), nginxFile())
	return nil
}
