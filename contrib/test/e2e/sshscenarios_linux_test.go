//go:build integration

package e2e

import (
	"slices"

	"fleet.example/fleet/contrib/test/lab"
)

// sshScenarios has a row for each request that ssh can send (RFC 4254, and section 2 of OpenSSH's PROTOCOL). ssh sends
// no-more-sessions in most of them. It cannot send "signal", so a test with a library covers that.
// It sends hostkeys-prove only to a server that has announced further keys, which fleet never does.
var sshScenarios = slices.Concat(sshCommands, sshClosedOutputs, sshTerminals, sshForwards, sshConnections, sshExceptions)

var sshCommands = []sshScenario{
	{name: "exec", want: "in\nexit 7", script: `echo in | $ssh $M 'cat; echo err >&2; exit 7' 2>err; code=$?; grep -qx err err && exit $code`},
	{name: "a signal ends the command", want: "exit 255", script: `$ssh $M 'kill -TERM $$'`},
	{name: "exit code 255", want: "exit 255", script: `$ssh $M exit 255`},
	{name: "a missing program", want: "exit 127", script: `$ssh $M no-such-program 2>/dev/null`},
	{name: "shell", want: "-bash login\nexit 3", script: `echo 'echo $0 $(shopt -q login_shell && echo login); exit 3' | $ssh -T $M`},
	{name: "words that are not UTF-8", want: "377", script: `$ssh $M "printf %s '$(printf '\377\n\t$\\')' | od -c"`},
	{
		name: "the process", want: "/home/NAME NAME NAME /bin/bash",
		script: `$ssh $M 'echo $PWD $USER $LOGNAME $SHELL ${TERM-} ${SSH_TTY-} ${SSH_AUTH_SOCK-} ${SSH_CONNECTION:+remote}; umask; id -un
			ls /proc/self/fd; stat -Lc %F /dev/stdin /dev/stdout /dev/stderr; grep -E "^Sig(Blk|Ign)" /proc/self/status
			ps -o sid=,pgid=,tty= -p $$ | sed "s/$$/own/g" | xargs'`,
	},
	{name: "env", want: "de_DE x\n", script: `LC_TIME=de_DE $ssh -o SendEnv=LC_TIME -o 'SetEnv LC_OWN=x EDITOR=vi' $M 'echo $LC_TIME $LC_OWN $EDITOR'`},
	{name: "input that nobody reads", want: "y\nexit 0", script: `yes | $ssh $M head -n 1`},
	{name: "output after the end of the input", want: "1000000\nlate", script: `head -c 1000000 /dev/zero | $ssh $M 'wc -c; echo late'`},
	{name: "a background process has the output", want: "later\nexit 4", script: `$ssh $M '(while kill -0 $$ 2>/dev/null; do sleep 0.05; done; echo later) & exit 4'`},
	{
		name: "a detached process survives", want: "survived",
		script: `$ssh $M 'nohup sleep 1000 >/dev/null 2>&1 & echo $! >pid'`, effect: `kill $(cat pid) && echo survived`,
	},
	{
		name: "ssh is killed", want: "input ended",
		script: `mkfifo in; $ssh $M 'echo up; cat; echo input ended >got' <>in >out & await 'test -s out'; kill -KILL $!; wait $! 2>/dev/null`,
		effect: `timeout 100 sh -c 'until test -s got; do sleep 0.05; done'; cat got`,
	},
	{
		name: "subsystem", want: "640 588895",
		script: `seq 100000 >data; chmod 640 data; $scp -p data $M: && echo 'get data back' | $sftp -b - $M && cmp data back`,
		effect: `stat -c '%a %s' data`,
	},
	{name: "an unknown subsystem", want: "subsystem request failed", script: `$ssh -s $M unknown`},
	{
		name: "auth-agent-req", want: "signed",
		script: `ssh-keygen -q -t ed25519 -N '' -f key; ssh-agent sh -c 'ssh-add -q key; "$@"' sh \
			$ssh -A $M 'ssh-add -L >key.pub; ssh-add -T key.pub && echo signed'`,
	},
}

var sshClosedOutputs = []sshScenario{
	{name: "eow kills the writer", want: "y\nssh: 255", script: `{ $ssh $M yes; echo ssh: $? >code; } | head -n 1; cat code`},
	{
		name: "eow leaves the rest of the command running", want: "y\nssh: 3",
		script: `{ $ssh $M 'yes; echo $? >got; exit 3'; echo ssh: $? >code; } | head -n 1; cat code`, effect: `cat got`,
	},
	{
		name: "eow while the window is full", want: "1\nssh: 3",
		script: `{ $ssh $M 'seq 100000000; exit 3' & echo $! >pid; wait $!; echo ssh: $? >code; } | { head -n 1
			await 'before=$received; received=$(sed -n "s/^rchar: //p" /proc/$(cat pid)/io); [ $received -gt 2000000 ] && [ $received = "$before" ]'; }
			cat code`,
	},
}

var sshTerminals = []sshScenario{
	{name: "pty-req", want: "vt100 own\nerr\nexit 5", script: `TERM=vt100 $ssh -tt $M 'echo $TERM $([ "$SSH_TTY" = $(tty) ] && echo own); echo err >&2; exit 5'`},
	{
		name: "terminal modes", want: "erase = ^H",
		script: `mkfifo in; in_terminal "stty rows 31 cols 101 erase ^H intr ^X susp undef eol ^B -ixon ixany -iutf8 -echoctl tostop ocrnl
			$ssh -t $M 'stty -a >got'" <>in`,
		effect: `cat got`,
	},
	{
		name: "window-change", want: "(30, 100, 800, 600)\n(40, 120, 960, 800)",
		script: `cat >resize.py <<'END'
import fcntl, os, pty, struct, sys, termios
resize = lambda fd, *size: fcntl.ioctl(fd, termios.TIOCSWINSZ, struct.pack("4H", *size))
pid, fd = pty.fork()
if pid == 0:
    resize(0, 30, 100, 800, 600)
    os.execvp("ssh", sys.argv[1:] + ["""python3 -c 'import fcntl, signal, struct, termios
show = lambda: print(struct.unpack("4H", fcntl.ioctl(0, termios.TIOCGWINSZ, bytes(8))), flush=True)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGWINCH]); show(); signal.sigwait([signal.SIGWINCH]); show()'"""])
lines = open(fd)
print(lines.readline().strip())
resize(fd, 40, 120, 960, 800)
print(lines.readline().strip())
END
			python3 resize.py $ssh -t $M`,
	},
	{
		name: "Ctrl-C", want: "interrupted\nexit 9",
		script: `{ await 'test -s out'; printf '\003'; } | $ssh -tt $M 'trap "echo interrupted; exit 9" INT; echo up; read line' >out
			code=$?; cat out; exit $code`,
	},
	{name: "break", want: "got x\nexit 0", script: `printf '\r~Bx\r' | $ssh -tt -e '~' $M 'read a; read b; echo got $b' 2>/dev/null | grep got`},
	{
		name: "a terminal hangs up", want: "hung up",
		script: `$ssh -tt $M 'trap "echo hung up >got; exit" HUP; echo up; while :; do read line; done' >out & await 'test -s out'; kill -KILL $!; wait $! 2>/dev/null`,
		effect: `timeout 100 sh -c 'until test -s got; do sleep 0.05; done'; cat got`,
	},
}

// askBoth prints what answers on each loopback address of the machine.
const askBoth = `"for host in 127.0.0.1 [::1]; do socat -u TCP:\$host:$P1 - 2>/dev/null || echo none; done"`

const serveHere = `serve TCP-LISTEN:$P2,bind=$HERE,fork SYSTEM:'echo here'; trap "kill $!" EXIT; await 'socat -u TCP:$HERE:$P2 - >/dev/null 2>&1'
`

var sshForwards = []sshScenario{
	{
		name: "direct-tcpip", want: "3\n3\nno\n",
		script: `$ssh $M "timeout 200 socat TCP6-LISTEN:$P1,bind=[::1],fork EXEC:'wc -c' >/dev/null 2>&1 &
				until socat /dev/null TCP:[::1]:$P1 2>/dev/null; do sleep 0.05; done; echo \$! >pid"
			for host in localhost [::1] 127.0.0.1; do printf abc | $ssh -W $host:$P1 $M 2>/dev/null || echo no; done`,
		effect: `kill $(cat pid)`,
	},
	{
		name: "direct-streamlocal", want: "there",
		script: `socket=$($ssh $M "socat UNIX-LISTEN:s SYSTEM:'echo there' >/dev/null 2>&1 & until test -S s; do sleep 0.05; done; echo \$PWD/s")
			share -L $PWD/near:$socket; socat -u UNIX:near -`,
	},
	{name: "tcpip-forward", want: "here\nhere", script: serveHere + `$ssh -R $P1:$HERE:$P2 $M ` + askBoth},
	{name: "tcpip-forward on all addresses", want: "here\nhere", script: serveHere + `$ssh -R "*:$P1:$HERE:$P2" $M ` + askBoth},
	{name: "tcpip-forward on 127.0.0.1", want: "here\nnone", script: serveHere + `$ssh -R 127.0.0.1:$P1:$HERE:$P2 $M ` + askBoth},
	{name: "tcpip-forward on ::1", want: "none\nhere", script: serveHere + `$ssh -R [::1]:$P1:$HERE:$P2 $M ` + askBoth},
	{
		name: "tcpip-forward on a port that is half taken", want: "none\nhere\nexit 0",
		script: serveHere + `$ssh -R 127.0.0.1:$P1:$HERE:1 -R $P1:$HERE:$P2 -o ExitOnForwardFailure=yes $M \
				"socat -u TCP:127.0.0.1:$P1 - | grep . || echo none; socat -u TCP:[::1]:$P1 -" 2>/dev/null`,
	},
	{name: "tcpip-forward on a privileged port", want: "exit 255", script: `$ssh -R 81:$HERE:$P2 -o ExitOnForwardFailure=yes $M true 2>/dev/null`},
	{
		name: "cancel-tcpip-forward", want: "here\nhere\nclosed",
		script: serveHere + `kill=$!; share; trap "kill $kill; $shared -q -O exit $M" EXIT
			port=$($shared -O forward -R 0:$HERE:$P2 $M); $shared $M "socat -u TCP:127.0.0.1:$port -; socat -u TCP:[::1]:$port -"
			$shared -O forward -R $P1:$HERE:$P2 $M; $shared -O cancel -R $P1:$HERE:$P2 $M
			$shared $M "while ss -Hltn sport = $P1 | grep -q .; do sleep 0.05; done; echo closed"`,
	},
	{
		name: "streamlocal-forward and its cancellation", want: "here\n600\nclosed",
		script: serveHere + `kill=$!; share; trap "kill $kill; $shared -q -O exit $M" EXIT; socket=$($shared $M pwd)/s
			$shared -O forward -R $socket:$HERE:$P2 $M; $shared $M 'socat -u UNIX:s -; stat -c %a s'
			$shared -O cancel -R $socket:$HERE:$P2 $M; $shared $M 'while ss -Hlx | grep -q $PWD/s; do sleep 0.05; done; echo closed'`,
	},
	{name: "tun", want: "exit 255", script: `$ssh -o Tunnel=yes -w any -o ExitOnForwardFailure=yes $M cat <&2 >/dev/null 2>&1`},
}

var sshConnections = []sshScenario{
	{name: "rekeying and compression", want: "588895", script: `seq 100000 | $ssh -C -o RekeyLimit=64K $M cat | wc -c`},
	{
		name: "a shared connection keeps each exit code", want: "1 2 3 4 5 6 7 8 9 10",
		script: `share; for code in $(seq 10); do $shared $M "echo hi; exit $code" >/dev/null; echo $?; done | xargs`,
	},
	{
		name: "Ctrl-Z in the ssh that opened a shared connection", want: "second",
		script: `bash -mc '$0 -o ControlMaster=auto -o ControlPersist=60 $M "echo up; exec sleep 1000" >out 2>/dev/null &
				until test -s out; do sleep 0.05; done; kill -TSTP %1; $0 $M echo second; $0 -q -O exit $M; kill -KILL %1; true' "$shared" 2>/dev/null`,
		effect: `pkill -u $USER -x sleep; true`,
	},
	{
		name: "keepalives are answered", want: "exit 0",
		script: `touch log; $ssh -vvv -E log -N -o ServerAliveInterval=1 -o ServerAliveCountMax=200 $M &
			await '[ $(grep -c "receive packet: type 82" log) -ge 2 ]'; kill $!`,
	},
	{
		name: "ssh gives up on a dead machine", want: "not responding.\nexit 255",
		script: `$ssh -o LogLevel=INFO -o ServerAliveInterval=1 -o ServerAliveCountMax=10 $M 'touch running; exec sleep 1000'`,
		meanwhile: func(w *world, h *lab.Host) func() {
			w.check(h.Suspend())
			return func() { w.check(h.Resume()) }
		},
		effect: `pkill -u $USER -x sleep; true`,
	},
}

var sshExceptions = []sshScenario{
	{
		exception: "variables", name: "a variable that sshd is told to accept", want: "own=x", wantOfFleet: "own=\n",
		script: `$ssh -o SetEnv=OWN_NAME=x $M 'echo own=$OWN_NAME'`,
	},
	{
		exception: "addresses", name: "SSH_CONNECTION", want: "NAME 22", wantOfFleet: "127.0.0.1 0 127.0.0.1 22",
		script: `$ssh $M 'echo $SSH_CONNECTION'`,
	},
	{exception: "`$0`", name: "the shell's name", want: "is bash", wantOfFleet: "is /bin/bash", script: `$ssh $M 'echo is $0'`},
	{
		exception: "logins", name: "the rc file", want: "rc ran", wantOfFleet: "exit 0",
		script: `$ssh $M 'mkdir -p .ssh; echo "echo rc ran" >.ssh/rc'; $ssh $M rm .ssh/rc`,
	},
	{
		exception: "end of output", name: "a command closes its output", want: "\nclosed early", wantOfFleet: "\nclosed at the end",
		script: `mkfifo in; $ssh $M 'echo; exec >&- 2>&-; read -t 15 line && echo closed early >got || echo closed at the end >got' <>in | { cat; echo 1<>in; }`,
		effect: `cat got`,
	},
	{
		exception: "line speed", name: "the terminal's speed", want: "9600", wantOfFleet: "38400",
		script: `mkfifo in; in_terminal "stty 9600; $ssh -t $M stty speed" <>in`,
	},
	{
		exception: "`-A`", name: "a change to the ssh-agent", want: "changed", wantOfFleet: "refused",
		script: `ssh-agent $ssh -A $M 'ssh-add -D 2>/dev/null && echo changed || echo refused'`,
	},
	{
		exception: "`-X`", name: "x11-req", want: "display=localhost", wantOfFleet: "display=\n",
		script: `DISPLAY=:99 $ssh -Y $M 'echo display=${DISPLAY%:*}' 2>/dev/null`,
	},
	{
		exception: "`-R`", name: "tcpip-forward on 127.0.0.2", want: "127.0.0.1:P1", wantOfFleet: "127.0.0.2:P1",
		script: `$ssh -R 127.0.0.2:$P1:$HERE:$P2 $M "ss -Hltn sport = $P1"`,
	},
	{
		exception: "`-R`", name: "a stale socket", want: "exit 255", wantOfFleet: "exit 0",
		script: `socket=$($ssh $M 'python3 -c "import socket; socket.socket(socket.AF_UNIX).bind(\"s\")"; pwd')/s
			$ssh -R $socket:$HERE:$P2 -o ExitOnForwardFailure=yes $M true 2>/dev/null`,
	},
}
