package main

import (
	"context"

	"fleet.example/fleet/contrib/test/lab"
)

// script returns a line that is named after its shell command.
func (c copier) script(command string) line {
	return line{command, func() error { return c.shell(command) }}
}

// manySources compares fleet cp with rsync for 100 small files that are named one by one, at a round trip of 100 ms.
func manySources(ctx context.Context, b *bench) error {
	return withCopier(ctx, b, func(c copier) error {
		if err := c.shell(`mkdir conf; for i in $(seq 100); do seq $i 500 >conf/$i.conf; done; fleet cp -r conf box:`); err != nil {
			return err
		}

		if err := c.reconnectAt(lab.Distance{RoundTrip: roundTrip}); err != nil {
			return err
		}
		empty := c.script(`rm -rf back; mkdir back; $RSYNC_RSH box 'rm -rf etc; mkdir etc'`)
		return turnsApart(3, empty.do,
			c.script("rsync -a conf/*.conf box:etc/"),
			c.script("fleet cp conf/*.conf box:etc/"),
			c.script("rsync -a $(printf 'box:%s ' conf/*.conf) back/"),
			c.script("fleet cp $(printf 'box:%s ' conf/*.conf) back/"))
	})
}

// changedImage uploads 256 MiB over an older file of the same size, in which every block differs.
func changedImage(ctx context.Context, b *bench) error {
	return withCopier(ctx, b, func(c copier) error {
		if err := c.shell("head -c 256M /dev/urandom >image"); err != nil {
			return err
		}

		restore := c.script(`$RSYNC_RSH box 'rm -f new; head -c 256M /dev/zero >old; touch -d yesterday old; sync old'`)
		return turnsApart(3, restore.do,
			c.script("rsync --whole-file --fsync image box:old"),
			c.script("fleet cp image box:old"),
			c.script("fleet cp image box:new"))
	})
}

// pipedInput compares fleet exec -i with ssh for an archive of 1 GB, without added delay.
func pipedInput(ctx context.Context, b *bench) error {
	return withCopier(ctx, b, func(c copier) error {
		if err := c.shell("head -c 1GB /dev/urandom >data; sync data"); err != nil {
			return err
		}

		return turns(3,
			line{"tar -c data | ssh box tar -t", c.script("tar -c data | $RSYNC_RSH box tar -t").do},
			c.script("tar -c data | fleet exec -i box -- tar -t"))
	})
}
