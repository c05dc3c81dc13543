/** Client for the qiang flash-sale engine. */
module qiang.client {
    requires java.net.http;

    exports qiang.client;
}
