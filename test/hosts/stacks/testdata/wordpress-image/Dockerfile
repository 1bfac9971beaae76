# Debian's WordPress with the paths of the official image, which copies the site to /var/www/html at its first start.
FROM wordpress
RUN rm /var/www/html/index.html && sed -i 's|/usr/share/wordpress|/var/www/html|' \
		/etc/apache2/sites-available/000-default.conf /etc/wordpress/config-default.php \
	&& echo "\$_SERVER['HTTPS'] = 'on';" >>/etc/wordpress/config-default.php
ENV PHP_INI_SCAN_DIR=:/usr/local/etc/php/conf.d
WORKDIR /var/www/html
VOLUME /var/www/html
CMD [ -e index.php ] || { cp -RL /usr/share/wordpress/. .; chown -R www-data: .; }; exec start
