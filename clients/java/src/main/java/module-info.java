/** Client for the qiang flash-sale engine. */
module qiang.client {
    exports qiang.client;
}
