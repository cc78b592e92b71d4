# links only: nothing to compress or strip
%global __os_install_post %{nil}

Name: tribune-consul
Version: %{tribune_version}
Release: 1
Summary: Consul command and service aliases for Tribune
License: MIT OR Apache-2.0
BuildArch: noarch
Requires: tribune >= %{tribune_version}
Conflicts: consul
Provides: consul = %{tribune_version}

%description
A symbolic link /usr/bin/consul and an alias consul.service of
tribune.service, for scripts and tools that expect Consul's names.

%install
mkdir -p %{buildroot}/usr/bin %{buildroot}/usr/lib/systemd/system
ln -s tribune %{buildroot}/usr/bin/consul
ln -s tribune.service %{buildroot}/usr/lib/systemd/system/consul.service
mkdir -p %{buildroot}/usr/share/man/man1
ln -s tribune.1.gz %{buildroot}/usr/share/man/man1/consul.1.gz

%post
[ ! -d /run/systemd/system ] || systemctl daemon-reload || :

%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload || :

%files
/usr/bin/consul
/usr/lib/systemd/system/consul.service
/usr/share/man/man1/consul.1.gz
