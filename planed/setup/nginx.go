package setup

import (
	"context"
	"fmt"
	"os/exec"
	"strings"

	"fleet.example/fleet/core/fault"
)

const (
	installNginxHint = "sharing a port between the depot and the plane requires nginx and its stream module; on Debian, run: apt install nginx libnginx-mod-stream"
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

func nginxConfigPath() string {
	if exists(nginxTopLevel) {
		return nginxTopLevel + "/90-fleet.conf"
	}
	return "/etc/nginx/fleet.conf"
}

func (l urlLayout) nginxConfigText() string {
	listen := fmt.Sprintf("        listen %s;\n", portOf(l.planeURL))
	if exists("/proc/net/if_inet6") {
		listen += fmt.Sprintf("        listen [::]:%s;\n", portOf(l.planeURL))
	}
	return fmt.Sprintf(nginxConfig, hostOf(l.depotURL), innerDepotAddr, innerPlaneAddr, listen)
}

// testNginxConfig lets nginx judge its configuration together with ours, and then restores the file.
func (inst *installer) testNginxConfig(ctx context.Context) error {
	file := nginxConfigPath()
	old, err := readFileOrEmpty(file)
	if err != nil {
		return err
	}

	if err := writeOrRemoveFile(file, inst.newLayout.nginxConfigText()); err != nil {
		return err
	}

	whole, refusal := runProgram(ctx, "nginx", "-T")
	if err := writeOrRemoveFile(file, old); err != nil {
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
		return installNginxHint
	case strings.Contains(refusal, `"stream" directive is duplicate`):
		return "nginx allows only one stream block and already has one; remove it, or use a port in --depot-url that differs from the plane's"
	}
	return "fix the errors that nginx reports until nginx -t succeeds, then run planed setup again"
}

// stopUsingNginx frees the port that the servers no longer share.
func (inst *installer) stopUsingNginx(ctx context.Context) error {
	if !inst.oldLayout.sharesPort() || inst.newLayout.sharesPort() || !exists(nginxConfigPath()) {
		return nil
	}
	if err := writeNginxLimitsDropIn(ctx, ""); err != nil {
		return err
	}
	if err := writeOrRemoveFile(nginxConfigPath(), ""); err != nil {
		return err
	}

	inst.ReportStep("nginx", "removed %s", nginxConfigPath())
	if !nginxUnit.isActive(ctx) {
		return nil
	}

	if err := nginxUnit.systemctl(ctx, "reload"); err != nil {
		return err
	}

	return retryUntilStartTimeout(ctx, func() error { return tryListen(inst.oldLayout.listenAddrs()[nginxUnit]) })
}

func writeNginxLimitsDropIn(ctx context.Context, text string) error {
	if err := writeOrRemoveFile(nginxDropIn, text); err != nil {
		return err
	}
	return reloadUnits(ctx)
}

// raiseNginxFileLimit lets an nginx that runs open as many files as it may, because a restart would cut off its other
// sites. The workers inherit the limit at the next reload.
func raiseNginxFileLimit(ctx context.Context) error {
	master := "--pid=" + nginxUnit.property(ctx, "MainPID")
	hard, err := runProgram(ctx, "prlimit", master, "--nofile", "--noheadings", "--output=HARD")
	if err == nil {
		_, err = runProgram(ctx, "prlimit", master, "--nofile="+hard+":")
	}
	return err
}

func (inst *installer) startNginx(ctx context.Context) error {
	if !inst.newLayout.sharesPort() {
		return nil
	}
	if err := writeOrRemoveFile(nginxConfigPath(), inst.newLayout.nginxConfigText()); err != nil {
		return err
	}
	if err := writeNginxLimitsDropIn(ctx, nginxLimits); err != nil {
		return err
	}

	started, err := nginxUnit.enableAndStart(ctx)
	if err == nil && !started {
		if err := raiseNginxFileLimit(ctx); err != nil {
			inst.ReportStep("nginx", "keeps its current open file limit until you run systemctl restart nginx: %s", err)
		}
		err = nginxUnit.systemctl(ctx, "reload") // this keeps the open connections
	}
	if err != nil {
		return err
	}

	local := "127.0.0.1:" + portOf(inst.newLayout.planeURL)
	passes := func() error {
		if err := checkServerPin(ctx, local, inst.newLayout.planeURL, inst.plane.CAPin); err != nil {
			return err
		}
		return checkServerPin(ctx, local, inst.newLayout.depotURL, inst.depotPin)
	}

	if err := retryUntilStartTimeout(ctx, passes); err != nil {
		if isSELinuxEnforcing() { // by default, nginx may not connect to the inner ports
			return fault.Of(nginxUnit.wrapFailure(err)).
				WithHint("SELinux may be blocking nginx; run: sudo setsebool -P httpd_can_network_connect on\nthen run planed setup again")
		}
		return nginxUnit.wrapFailure(err)
	}

	inst.ReportStep("nginx", "forwards port %s to both services by host name, as configured in %s", portOf(inst.newLayout.planeURL), nginxConfigPath())
	return nil
}
