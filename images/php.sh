# shellcheck shell=bash disable=SC2034,SC2154 # shares variables with build.sh
# php: Apache with PHP and its MySQL driver, and PHP's command line. It serves /app/index.php on port 80.
fetch bookworm apache2-bin libapache2-mod-php8.2 php8.2-cli php8.2-mysql busybox-static
modules=/usr/lib/apache2/modules extensions=$(cd "$src" && echo usr/lib/php/2*)
put /usr/sbin/apache2 /usr/bin/php8.2 /usr/share/zoneinfo/UTC "$(library libgcc_s.so.1)" \
	$modules/{mod_mpm_prefork,mod_authz_core,mod_dir,libphp8.2}.so /"$extensions"/{mysqlnd,mysqli}.so
tools sh cat grep ls ps sleep hostname wget ip nslookup kill env
ln -s php8.2 "$dst/usr/bin/php"
mkdir -p "$dst"/{app,etc/apache2} "$dst"/etc/php/8.2/{apache2,cli}
printf '%s\n' extension=mysqlnd extension=mysqli display_errors=Off log_errors=On |
	tee "$dst/etc/php/8.2/cli/php.ini" >"$dst/etc/php/8.2/apache2/php.ini"
cat >"$dst/etc/apache2/apache2.conf" <<CONF
LoadModule mpm_prefork_module $modules/mod_mpm_prefork.so
LoadModule authz_core_module $modules/mod_authz_core.so
LoadModule dir_module $modules/mod_dir.so
LoadModule php_module $modules/libphp8.2.so
ServerName localhost
Listen 80
User www-data
Group www-data
PidFile /run/apache2.pid
DefaultRuntimeDir /run
ErrorLog /proc/self/fd/2
DocumentRoot /app
FallbackResource /index.php
<Files index.php>
	SetHandler application/x-httpd-php
</Files>
CONF
tags="php:latest"
config='{"Cmd":["apache2","-D","FOREGROUND"],"ExposedPorts":{"80/tcp":{}},"StopSignal":"SIGWINCH",
"Env":["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"]}'
