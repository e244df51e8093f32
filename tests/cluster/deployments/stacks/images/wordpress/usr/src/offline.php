<?php
// WP_HTTP_BLOCK_EXTERNAL still allows mail, and requests to the site's own host name.
add_filter('pre_http_request', fn() => new WP_Error('offline', 'This site sends no requests.'));
add_filter('pre_wp_mail', '__return_false');
