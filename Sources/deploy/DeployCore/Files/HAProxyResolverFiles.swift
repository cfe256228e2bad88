/// Generates a service that resolves the routers' host names every few seconds, and gives HAProxy the addresses that
/// have changed.
///
/// HAProxy asks the C library only when it starts. Its own `resolvers` speak plain DNS, without /etc/hosts and search
/// domains, so they would disable routers that every other program can reach. The script is in Perl because every
/// Debian system has `perl-base`, and a shell cannot open a Unix socket.
enum HAProxyResolverFiles {
    private static let unit = Topology.HAProxy.resolverUnit
    private static let path = "/etc/rangekeeper/haproxy-resolver.pl"

    static func add(to desired: inout DesiredHost) {
        desired.units.append(unit)
        desired.files += [
            DesiredFile(path, unit: unit, .other(.restart), body: script),
            DesiredFile("/etc/systemd/system/\(unit)", unit: unit, .other(.restart), body: service),
        ]
    }

    private static let script = #"""
        use strict;
        use warnings;
        use IO::Socket::UNIX;
        use Socket qw(getaddrinfo getnameinfo NI_NUMERICHOST NIx_NOSERV SOCK_STREAM);

        my ($admin_socket) = @ARGV;
        $SIG{PIPE} = 'IGNORE';

        # Returns the lines of HAProxy's reply, or none while it is down.
        sub haproxy {
            my $socket = IO::Socket::UNIX->new(Peer => $admin_socket) or return;
            print $socket "@_\n";
            return <$socket>;
        }

        sub resolve {
            my ($error, @found) = getaddrinfo($_[0], '', {socktype => SOCK_STREAM});
            return map { (getnameinfo($_->{addr}, NI_NUMERICHOST, NIx_NOSERV))[1] } $error ? () : @found;
        }

        # The last addresses of each name. They stay in use while it does not resolve, even if HAProxy restarts.
        my %known;
        while (1) {
            my (undef, $header, @rows) = haproxy('show servers state');
            for my $row (grep { /\S/ } @rows) {
                my %server;
                @server{split ' ', substr $header, 1} = split ' ', $row;
                my $name = $server{srv_fqdn} // '-';
                next if $name eq '-';
                my @found = resolve($name);
                $known{$name} = \@found if @found;
                my @addresses = @{$known{$name} // []};
                next if !@addresses || grep { $_ eq $server{srv_addr} } @addresses;
                my @reply = haproxy("set server $server{be_name}/$server{srv_name} addr $addresses[0]");
                print STDERR "$name: $reply[0]" if @reply;
            }
            sleep 3;
        }
        """#

    private static let service = """
        [Unit]
        Description=Name resolution for Rangekeeper's HAProxy
        After=\(Topology.HAProxy.unit)

        [Service]
        ExecStart=/usr/bin/perl \(path) \(HAProxyFiles.adminSocket)
        Restart=always
        RestartSec=2s
        User=haproxy
        NoNewPrivileges=yes
        ProtectSystem=strict
        ProtectHome=yes

        [Install]
        WantedBy=multi-user.target
        """
}
