# Alert rules for a plane. Prometheus must scrape the address in planed serve
# --metrics-listen. The metrics contain no names of machines. To find the machines, use
# fleet ls, fleet show and fleet rotate gate --status.
# Every replica reports the gauges of the whole fleet, so the rules take their maximum.
# Prometheus 3 stores the bucket label 60 as 60.0, so the rules match both forms.
groups:
  - name: fleet-plane
    rules:
      # A planed that is down cannot report silent machines. For a replica that was removed on
      # purpose, the alert ends after an hour.
      - alert: FleetPlaneDown
        expr: (max_over_time(fleet_healthy[1h]) unless fleet_healthy) or absent(fleet_healthy)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: A planed does not report its metrics.
          description: "Run systemctl status planed on its host."
      - alert: FleetPlaneUnhealthy
        expr: fleet_healthy == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: A planed cannot write to its database, or its certificate has expired.
          description: "Its /healthz answers with 503. planed status names the reason."
      - alert: FleetDatabaseUnavailable
        expr: max without (kind, severity) (fleet_problems{kind="database_unavailable"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A planed cannot use its PostgreSQL database.
          description: "It rejects all machines and users until the database is back. Check PostgreSQL and the network to it. planed status shows the error."
      # The last write error outlasts an outage of the database.
      - alert: FleetStoreCannotWrite
        expr: |
          fleet_store_write_error == 1
            unless ignoring (kind, severity) max_over_time(fleet_problems{kind="database_unavailable"}[5m]) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The plane cannot write its store.
          description: "The plane still responds to checks, but cannot save changes. Run planed status on the plane's host to see the reason. Usually the disk is full."
      - alert: FleetExpiresSoon
        expr: max by (kind) (fleet_expiring) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Something of the kind {{ $labels.kind }} expires soon, or has expired."
          description: "planed status names it and the date."
      - alert: FleetPlaneSheds
        expr: sum(rate(fleet_requests_shed_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The plane refuses requests because it is overloaded.
          description: "It refuses {{ $value | humanize }} requests per second. Machines try again later, and are not shown as absent right away."
      - alert: FleetChecksFail
        expr: sum(rate(fleet_checks_failed_total[5m])) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: The plane cannot process checks.
          description: "{{ $value | humanize }} checks per second fail because of the store."

  # The plane reports on a depot on its own host. For any other, scrape the address in
  # depotd serve --metrics-listen. To retire that depot, remove its target.
  - name: fleet-depot
    rules:
      # The last condition recognizes a depot by its metrics, and so ends seven days after its last response.
      - alert: FleetDepotDown
        expr: |
          max(fleet_problems{kind="depot_down"}) > 0
            or fleet_depot_healthy == 0
            or (up == 0 and max_over_time(fleet_depot_connections_limit[7d]))
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The depot is down.
          description: "Files, releases and shells without SSH do not work. Run systemctl status depotd on its host."
      - alert: FleetDepotNearlyFull
        expr: max(fleet_problems{kind="depot_full"}) > 0 or fleet_depot_nearly_full == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The depot is nearly full.
          description: "Run fleet depot show. Free space on the depot's disk, or raise MAX_GIB."
      # Anyone can cause a request to be denied, so that reason raises no alert.
      - alert: FleetDepotRefuses
        expr: sum by (reason) (rate(fleet_depot_refusals_total{reason!="denied"}[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The depot refuses requests: {{ $labels.reason }}."
          description: "It has reached a limit, or has an internal error. Run fleet depot show, and journalctl -u depotd on its host."

  - name: fleet-attention
    rules:
      # This covers every kind of problem without a rule of its own. The metric has the label severity.
      - alert: FleetNeedsAttention
        expr: max by (kind, severity) (fleet_problems{kind!~"silent|blocked|expiring|cannot_write|database_unavailable|depot_down|depot_full|gate_refused|rotation"}) > 0
        for: 10m
        annotations:
          summary: "Something of the kind {{ $labels.kind }} needs attention."
          description: "For the names and the remedy, run: fleet overview"

  - name: fleet-machines
    rules:
      # Whatever the cause: the gate token, a credential, the root, DNS or a firewall. Machines that
      # are allowed to sleep do not count.
      - alert: FleetLockedOut
        expr: |
          max(fleet_machines_by_presence{presence="present"}) == 0
            and max(fleet_problems{kind=~"silent|credential_behind|mtls_unreachable"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No machine can check in.
          description: "The plane is running, but every machine is absent. For the cause, run: fleet overview"
      - alert: FleetMachinesSilent
        expr: (max(fleet_problems{kind="silent"}) or max(fleet_machines_by_state{state="silent"})) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Machines are absent, although nobody has stopped them.
          description: "Silent machines: {{ $value }}. To list them, run: fleet ls --lifecycle unknown"
      - alert: FleetMachinesBlocked
        expr: max(fleet_machines_by_state{state="blocked"}) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Machines do not accept work.
          description: "Blocked machines: {{ $value }}. To list them, run: fleet ls --readiness blocked"

  - name: fleet-identity
    rules:
      # With a wrong gate token, machines look absent. This alert names the real cause.
      - alert: FleetGateTurnsAway
        expr: sum(increase(fleet_gate_refused_total[10m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The plane refuses requests because of a wrong gate token.
          description: "{{ $value | humanize }} requests in ten minutes. planed status shows when this started. Machines that lost the gate token fetch it again by themselves. A wrong --gate-token-file must be corrected by a person."
      # Machines may use the old token until the end of the roll step. After that, each use
      # comes from a straggler or from somebody who has copied the token.
      - alert: FleetRetiringGateInUse
        expr: |
          sum(increase(fleet_gate_retiring_uses_total[5m])) > 0
            and on() max(fleet_rotation_step{kind="gate",step=~"prove|narrow"}) == 1
            and on() min(fleet_rotation_step_age_seconds{kind="gate"}) > 300
        labels: {severity: warning}
        annotations:
          summary: The old gate token is still in use.
          description: "fleet rotate gate --status names the machines, and the endpoints that unknown callers requested. The rotation waits until they stop, or until you exclude machines with --leave."
      # Until a rotation ends, the plane accepts two values.
      - alert: FleetRotationLeftWide
        expr: max by (kind) (fleet_rotation_age_seconds) > 3 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.kind }} rotation has been running for {{ $value | humanizeDuration }}."
          description: "Until it ends, the old and the new value are both accepted. fleet rotate {{ $labels.kind }} --status names what it waits for. Continue with --resume, exclude machines with --leave, or cancel with --abort."
      - alert: FleetCredentialRotationStuck
        expr: max(fleet_rotations_pending{state="stuck"}) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} machines send checks but cannot rotate their credentials."
          description: "fleet ls --blocker credential_unwritable lists machines that cannot write their credential. fleet show names the reason for each other machine."
      - alert: FleetSupersededCredential
        expr: sum(increase(fleet_checks_total{standing="behind"}[1h])) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: A machine uses an old credential.
          description: "The machine was restored from a backup, or somebody else has its old secret. fleet show says when the old credential was last used."
      - alert: FleetChecksUnauthorized
        expr: |
          sum(rate(fleet_checks_total{standing="unauthorized"}[15m]))
            > 0.05 * sum(rate(fleet_checks_total[15m]))
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Many checks have an unknown credential.
          description: "Somebody may be guessing credentials, or the plane was started with the wrong store."
      # Machines renew a certificate after half of its life. If it has expired, the machine
      # is asleep and will return with its bearer token. If it is about to expire, the machine
      # was awake recently and could not renew it.
      - alert: FleetCertificatesNotRenewed
        expr: max(fleet_machine_certificates_overdue) > 0.1 * max(fleet_machine_certificate_remaining_seconds_count)
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "The certificates of {{ $value }} machines expire within an hour."
          description: "They should have been renewed by now. planed ca show says whether the intermediate CA is still valid."
      - alert: FleetClocksDiffer
        expr: |
          sum(rate(fleet_clock_skew_seconds_count[15m])) - sum(rate(fleet_clock_skew_seconds_bucket{le=~"60|60.0"}[15m]))
            > 0.01 * sum(rate(fleet_clock_skew_seconds_count[15m]))
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The clocks of some machines differ from the plane's clock by more than a minute.
          description: "fleet ls --blocker clock_skew lists these machines. If it lists all machines, the plane's clock is wrong."
