//go:build integration

package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/hostshell"
)

// largeCopies is how often the file "large" repeats the payload. It is more than a route's buffers hold.
const largeCopies = 60

var fileScenes = []scene{
	{
		name: "cp/upload", fleet: `fleet cp payload $M:got >&2`, openSSH: `scp -F ssh_config payload $M:got`,
		want: `"", exit 0; the payload`,
		play: func(s *stage, line string) string {
			return s.start(line).outcome() + "; " + describe(s.onMachine("cat got"))
		},
	},
	{
		name: "cp/download", fleet: `fleet cp $M:/opt/payload $M.got >&2`, openSSH: `scp -F ssh_config $M:/opt/payload $M.got`,
		want: `"", exit 0; the payload`,
		play: func(s *stage, line string) string {
			return s.start(line).outcome() + "; " + describe(s.runScript("cat $M.got").out)
		},
	},
	{
		name: "cp/uploader dies and tries again", fleet: `fleet cp large $M:got >&2`, openSSH: `scp -F ssh_config large $M:got`,
		want: `"", exit 0`,
		play: func(s *stage, line string) string {
			p := s.start(line)
			s.onMachine(awaitPartialCopy)
			p.kill()
			s.awaitOnMachine("! ls -l /proc/$(" + s.findAgent() + ")/fd | grep fleet-tmp")
			defer s.onMachine("cmp got /opt/large")
			return s.start(line).outcome()
		},
	},
	{
		name:  "cp/downloader dies and tries again",
		fleet: `fleet cp $M:/opt/large $M.dir/got >&2`, openSSH: `scp -F ssh_config $M:/opt/large $M.dir/got`,
		want: `"", exit 0`,
		play: func(s *stage, line string) string {
			dir := s.dir + "/" + s.runScript("printf %s $M.dir").out
			s.check(os.Mkdir(dir, 0o700))
			p := s.start(line)
			s.sys("env", "-C", dir, "sh", "-c", awaitPartialCopy)
			p.kill()
			defer s.sys("sh", "-c", `cmp "$0/got" "$0/../large" && rm -r "$0"`, dir)
			return s.start(line).outcome()
		},
	},
	{
		name: "file cat/whole file", fleet: `fleet file cat $M:/opt/payload`, openSSH: `ssh -F ssh_config $M cat /opt/payload`,
		want: "the payload, exit 0",
		play: func(s *stage, line string) string { return s.start(line).outcome() },
	},
	{
		name: "file cat/reader closes", fleet: `fleet file cat $M:/opt/large`, openSSH: `ssh -F ssh_config $M cat /opt/large`,
		want: "the payload",
		play: func(s *stage, line string) string {
			p := s.start(line)
			got := p.readPayload()
			p.stdout.Close()
			p.cmd.Wait()
			return describe(got)
		},
	},
	{
		name: "file write/whole file", fleet: `fleet file write $M:got >&2`, openSSH: `ssh -F ssh_config $M 'cat >got'`,
		want: `"", exit 0; the payload`,
		play: func(s *stage, line string) string {
			p := s.start(line)
			p.send(strings.NewReader(payload))
			return p.outcome() + "; " + describe(s.onMachine("cat got"))
		},
	},
	{
		name: "file write/client dies", fleet: `fleet file write $M:got`, openSSH: `ssh -F ssh_config $M 'cat >got'`,
		want: `"old"`,
		play: func(s *stage, line string) string {
			s.onMachine("printf old >got")
			p := s.start(line)
			io.WriteString(p.stdin, payload)
			s.awaitOnMachine("cmp got /opt/payload || find .fleet-tmp-* -size +100k | grep .")
			p.kill()
			s.nothing(s.host, s.agentAccount, "find . -maxdepth 1 -name '.fleet-tmp-*' -ls")
			return describe(s.onMachine("cat got"))
		},
	},
	{
		name: "file watch/directory is removed", fleet: `fleet file watch --jsonl $M:got`,
		want: "every name, exit 5",
		play: (*stage).watchNames,
	},
}

// awaitPartialCopy is a script that waits until a copy to the file "got" has begun.
const awaitPartialCopy = `timeout 180 sh -c 'until set -- .fleet-tmp-*; [ -s got ] || [ -s "$1" ]; do sleep 0.01; done'`

// watchNames creates files whose names have all the bytes that a name can have.
func (s *stage) watchNames(line string) string {
	s.onMachine("mkdir got")
	p := s.start(line)
	events := json.NewDecoder(p.stdout)
	await := func(event string) string {
		for {
			var e wire.WatchEvent
			s.check(events.Decode(&e))
			if e.Event == event {
				return string(e.Path)
			}
		}
	}

	await(wire.WatchReady)
	for _, text := range [][]byte{everyByte(), framing} {
		name := string(slices.DeleteFunc(bytes.Clone(text), func(b byte) bool { return b == 0 || b == '/' }))
		s.onMachine("touch got/" + hostshell.Quote(name))
		if got := await(wire.WatchCreated); got != name {
			return fmt.Sprintf("the name %q", got)
		}
	}

	s.onMachine("rm -r got")
	_, exit := p.finish()
	return fmt.Sprint("every name, exit ", exit)
}

// agentDiesScene kills the agent under each kind of stream at once, because a restart takes seconds.
var agentDiesScene = scene{
	name: "all/agent dies", killsAgent: true,
	want: `forward "" ""; reverse "" ""; exec the payload, exit 0; file cat exact or failed`,
	play: func(s *stage, _ string) string {
		local := s.forward(forwardLine)
		reverse := s.reverse(reverseLine)
		command := s.start(commandStreams[0].fleet, "cat /opt/payload; cat")
		command.readPayload()
		download := s.start(`fleet file cat $M:/opt/large`)
		first := download.readPayload()

		s.onMachine("kill -9 $(" + s.findAgent() + ")")
		outcome := fmt.Sprintf("forward %s %s; reverse %s %s",
			readToEnd(local.client), readToEnd(local.target), readToEnd(reverse.client), readToEnd(reverse.target))

		command.send(strings.NewReader(payload))
		outcome += "; exec " + command.outcome()

		// The download retries for about as long as the restart takes, so it may give up.
		rest, exit := download.finish()
		missing, exact := strings.CutPrefix(strings.Repeat(payload, largeCopies), first+rest)
		if !exact || (missing == "") != (exit == 0) {
			return fmt.Sprintf("%s; file cat %s, exit %d", outcome, describe(rest), exit)
		}
		return outcome + "; file cat exact or failed"
	},
}
